package main

import (
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/distrifs/distrifs/cmd/internal/cli"
)

// parse executes a command line with commands that only print their path, operands and flags.
func parse(t *testing.T, env map[string]string, args ...string) (string, error) {
	root, out := rootCommand(), &strings.Builder{}
	for _, c := range cli.Tree(root) {
		if !c.Runnable() {
			continue
		}
		c.PreRunE, c.RunE = nil, func(c *cobra.Command, operands []string) error {
			fmt.Fprint(out, c.CommandPath(), " ", operands)
			c.Flags().VisitAll(func(f *pflag.Flag) {
				if f.Changed {
					fmt.Fprintf(out, " %s=%s", f.Name, f.Value)
				}
			})
			return nil
		}
	}
	err := cli.Execute(t.Context(), root, args, out, func(name string) (string, bool) { return env[name], env[name] != "" })
	return out.String(), err
}

func TestReleasedCommandLinesKeepTheirMeaning(t *testing.T) {
	for line, want := range map[string]string{
		"snapshot --json list":                          "snapshot list [] json=true",
		"snapshot --keep 2 --every 1h -y schedule :/v":  "snapshot schedule [:/v] every=1h keep=2 yes=true",
		"snapshot -- create :/v --json":                 "snapshot create [:/v --json]",
		"-- snapshot delete :/v list -- -- help":        "snapshot delete [:/v list -- help]",
		"--credentials list token --name revoke create": "token create [] name=revoke credentials=list",
		"token --name -- create":                        "token create [] name=--",
		"token list --role x":                           "token list []",
		"token --json --manage revoke list":             "token revoke [list]",
		"trash --to list restore purge":                 "trash restore [purge] to=list",
		"policy -rR --label get set :/v":                "policy set [:/v] recursive=true label=[get] recurse=true",
		"policy get -r --replicas 2 :/v":                "policy get [:/v]",
		"volume -y list":                                "volume list []",
		"masters --json":                                "masters [] json=true",
		"masters --json remove a":                       "masters remove [a]",
		"sessions --":                                   "sessions []",
		"identities":                                    "identities []",
		"mirror --once :/a status":                      "mirror [:/a status] once=true",
		"mirror --repair=no -- status :/a":              "mirror status [:/a]",
		"mirror promote :/a --source-credentials d":     "mirror promote [:/a]",
		"ca --force --help=false rotate":                "ca rotate [] force=true help=false",
	} {
		if got, err := parse(t, nil, strings.Fields(line)...); err != nil || got != "distrifs "+want {
			t.Errorf("%s: got %q, %v; want %q", line, got, err, want)
		}
	}
	env := map[string]string{"DISTRIFS_ROLE": "admin", "DISTRIFS_EXPORT": "/a"}
	if got, err := parse(t, env, "token", "--role", "client", "create"); got != "distrifs token create [] role=client export=/a" {
		t.Errorf("with the environment: got %q, %v", got, err)
	}
}

func TestWrongActionsAreUsageErrors(t *testing.T) {
	lines := map[string]string{
		"trash --dry-run purge :/v": "--dry-run applies only to 'trash restore'; see 'distrifs trash purge --help'",
		"sessions --ops 1":          "only to 'sessions limit'",
		"mirror :/a :/b --repair":   "only to 'mirror verify'",
		"mirror status --once":      "does not apply to 'mirror status';",
		"snapshot diff :/v":         "expected PATH OLD [NEW]",
		"snapshot diff :/v a b c":   `unexpected argument "c"`,
		"web login --force":         "unknown flag",
	}
	for _, c := range rootCommand().Commands() {
		if c.HasSubCommands() {
			lines[c.Name()+" nonsense list"] = `unknown action "nonsense"`
		}
		if !c.Runnable() {
			lines[c.Name()] = "missing action"
		}
	}
	for line, want := range lines {
		if out, err := parse(t, nil, strings.Fields(line)...); out != "" || !cli.IsUsage(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %q, %v; want %q", line, out, err, want)
		}
	}
}

func TestHelpAndCompletionAreThoseOfTheAction(t *testing.T) {
	for _, c := range []struct{ line, want, unwanted string }{
		{"trash --help", "\n  purge ", "--max size"},
		{"trash set -h", "--max size", "--to"},
		{"help trash set", "--max size", "--to"},
		{"token --help list", "--json", "--role"},
		{"mirror --help", "--once", "--repair"},
		{"--generate man", ".nf\n  distrifs trash purge", "recurse"},
		{"__completeNoDesc trash r", "restore\n", "list"},
		{"__completeNoDesc --master a trash --json --keep 1h s", "set\n", "list"},
		{"__completeNoDesc trash -y set --", "--keep\n", "--to"},
		{"__completeNoDesc trash set r", ":0\n", "restore"}, // 0: the shell offers files
		{"__completeNoDesc mirror /m", ":0\n", "status"},
	} {
		out, err := parse(t, nil, strings.Fields(c.line)...)
		if err != nil || !strings.Contains(out, c.want) || strings.Contains(out, c.unwanted) {
			t.Errorf("%s: want %q without %q, got %v and\n%s", c.line, c.want, c.unwanted, err, out)
		}
	}
}

func TestEveryCommandHasAnExampleThatParses(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("some commands are only placeholders here")
	}
	call, word := regexp.MustCompile(`(?m)(?:^|[ (])distrifs ([^|<>#;&)\n]*)`), regexp.MustCompile(`'[^']*'|"[^"]*"|\S+`)
	for _, c := range cli.Tree(rootCommand()) {
		var ran []string
		for _, match := range call.FindAllStringSubmatch(c.Example, -1) {
			out, err := parse(t, nil, word.FindAllString(match[1], -1)...)
			if err != nil {
				t.Errorf("%s: %v", match[0], err)
			}
			ran = append(ran, out)
		}
		if !slices.ContainsFunc(ran, func(out string) bool { return strings.HasPrefix(out, c.CommandPath()+" ") }) {
			t.Errorf("no example runs %s", c.CommandPath())
		}
	}
}
