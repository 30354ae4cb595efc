package main

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/cmd/internal/cli"
)

// None of these may reach a master: the address is invalid, and the error would be another.
func TestPolicyRefusesBadCommandLines(t *testing.T) {
	for line, want := range map[string]string{
		"":                                     "missing action: expected set or get",
		"show :/":                              "expected set or get",
		"set --replicas 2":                     "missing arguments: expected PATH...",
		"get :/ --replicas 2":                  "--replicas applies only to 'policy set'",
		"set :/":                               "missing policy",
		"set /mnt/x --replicas 2":              "not a remote path",
		"set :/ --default --spread rack":       "--default and --spread exclude each other",
		"set :/ --replicas 0":                  "--replicas 0: must be between 1 and 8",
		"set :/ --replicas 258":                "--replicas 258",
		"set :/ --replicas 2 --min-replicas 3": "min-replicas must be 1 to",
		"set :/ --after 1h":                    "--after needs --erasure or --cold-label",
		"set :/ --cold-label hdd":              "--cold-label needs a different --label",
		"set :/ --label a --cold-label a":      "--cold-label needs a different --label",
		"set :/ --label a --cold-label=":       "--cold-label must not be empty",
		"set :/ --erasure 4+2 --after 10":      "not a duration",
		"set :/ --erasure 4+2 --after=-1h":     "negative",
		"set :/ --erasure 4":                   "such as 4+2",
		"set :/ --erasure=-4+2":                "such as 4+2",
		"set :/ --erasure 1+1":                 "2 to 16 data shards",
		"set :/ --erasure 260+2":               "2 to 16 data shards",
		"set :/ --erasure 4+0":                 "1 to 4 parity shards",
		"set :/ --erasure 4+2 --replicas 2":    "at least 3 replicas",
		"set :/ --spread disk":                 "expected host or rack",
		"set :/ --label a --label b":           "one --label",
		"set :/ --replicas 2 --replicas 3":     "already given with another value",
		"set :/ --erasure 4+2 --erasure 2+1":   "already given with another value",
		"set :/ --after 1h --after 2h":         "already given with another value",
		"set :/ --default --default=no":        "already given with another value",
		"set :/ --label=":                      "must not be empty",
		"set :/ --label a,\x1b":                `"a,\x1b" is invalid`,
	} {
		root := rootCommand()
		if err := root.PersistentFlags().Set("master", "no:where"); err != nil {
			t.Fatal(err)
		}
		err := cli.Execute(t.Context(), root, strings.Fields("policy "+line), io.Discard, func(string) (string, bool) { return "", false })
		if !cli.IsUsage(err) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("policy %s: got %v, want %q", line, err, want)
		}
	}
}

func TestPolicyComesOnlyFromTheCommandLine(t *testing.T) {
	config := filepath.Join(t.TempDir(), "settings")
	if err := os.WriteFile(config, []byte("DISTRIFS_REPLICAS=1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	env := map[string]string{
		"DISTRIFS_REPLICAS": "1", "DISTRIFS_MIN_REPLICAS": "1", "DISTRIFS_LABEL": "ssd", "DISTRIFS_SPREAD": "rack",
		"DISTRIFS_ERASURE": "4+2", "DISTRIFS_AFTER": "1h", "DISTRIFS_RECURSIVE": "yes", "DISTRIFS_DEFAULT": "yes", "DISTRIFS_JSON": "yes",
	}
	root := rootCommand()
	if err := root.PersistentFlags().Set("master", "no:where"); err != nil {
		t.Fatal(err)
	}
	err := cli.Execute(t.Context(), root, []string{"policy", "set", ":/", "--config", config}, io.Discard,
		func(name string) (string, bool) { return env[name], env[name] != "" })
	if err == nil || !strings.Contains(err.Error(), "missing policy") {
		t.Errorf("got %v, want a missing policy", err)
	}
	if c, _, _ := root.Find([]string{"policy", "set"}); c.Flags().Changed("recursive") || !c.Flags().Changed("json") {
		t.Error("the environment should set --json, but not -r")
	}
}

func TestCapitalRIsRecursive(t *testing.T) {
	for _, name := range []string{"policy set", "rm", "cp"} {
		c, _, _ := rootCommand().Find(strings.Fields(name))
		if err := c.ParseFlags([]string{"-R"}); err != nil || c.Flags().Lookup("recursive").Value.String() != "true" {
			t.Errorf("%s -R is not recursive: %v", name, err)
		}
	}
}
