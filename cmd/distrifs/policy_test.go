package main

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestPolicyFlags(t *testing.T) {
	hourly := &proto.Policy{Data: 4, Parity: 2, After: time.Hour}
	for line, want := range map[string]*proto.Policy{
		"--default": nil,
		"--replicas 2 --min-replicas 1 --label ssd":     {Replicas: 2, MinReplicas: 1, Label: "ssd"},
		"--replicas 2 --label a --replicas 2 --label a": {Replicas: 2, Label: "a"},
		"--erasure 4+2 --after 60m --after 1h":          hourly,
		"--spread Racks":                                {Spread: proto.SpreadRack},
		"--erasure 4+2":                                 hourly,
		"--erasure RS(4,2)":                             hourly,
		"--erasure rs-4-2":                              hourly,
		"--erasure 16+4 --after 7d":                     {Data: 16, Parity: 4, After: 7 * 24 * time.Hour},
		"--erasure 2+1 --after 0":                       {Data: 2, Parity: 1},
		"-r --erasure=2+1 --after=0s":                   {Data: 2, Parity: 1},
	} {
		flags := pflag.NewFlagSet("", pflag.ContinueOnError)
		f := newPolicyFlags(flags)
		cli.AcceptSpellings(flags)
		if err := flags.Parse(strings.Fields(line)); err != nil {
			t.Fatal(err)
		}
		if got, err := f.policy(); err != nil || (got == nil) != (want == nil) || got != nil && *got != *want {
			t.Errorf("%s: got %v, %v; want %v", line, got, err, want)
		}
	}
}

// None of these may reach a master: the address is invalid, and the error would be another.
func TestPolicyRefusesBadCommandLines(t *testing.T) {
	for line, want := range map[string]string{
		"":                                     "missing arguments",
		"show :/":                              "expected set or get",
		"set --replicas 2":                     "expected a remote path",
		"get :/ --replicas 2":                  "--replicas applies only to 'policy set'",
		"set :/":                               "missing policy",
		"set /mnt/x --replicas 2":              "not a remote path",
		"set :/ --default --spread rack":       "--default and --spread exclude each other",
		"set :/ --replicas 0":                  "--replicas 0: must be between 1 and 8",
		"set :/ --replicas 258":                "--replicas 258",
		"set :/ --replicas 2 --min-replicas 3": "min-replicas must be 1 to",
		"set :/ --after 1h":                    "--after needs --erasure",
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
	if err := os.WriteFile(config, []byte("DISTRIFS_REPLICAS=1\nDISTRIFS_RECURSIVE=yes\n"), 0o600); err != nil {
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
	if c, _, _ := root.Find([]string{"policy"}); c.Flags().Changed("recursive") || !c.Flags().Changed("json") {
		t.Error("the environment should set --json, but not -r")
	}
}

func TestLostDataIsNotCalledDegraded(t *testing.T) {
	one := &pb.PolicyAmount{Chunks: 1, Bytes: 1 << 20}
	policy := proto.Policy{Data: 4, Parity: 2, After: 7 * 24 * time.Hour}.WithDefaults()
	var out strings.Builder
	err := printPolicy(&out, "/f", &pb.GetPolicyReply{Policy: policy.Wire(), Usage: &pb.PolicyUsage{Total: one, Lost: one}})
	text := strings.Join(strings.Fields(out.String()), " ")
	if err != nil || !strings.Contains(text, "lost 1.0 MiB in 1 chunk") || strings.Contains(text, "degraded") || !strings.Contains(text, "after 7d") {
		t.Errorf("got %v and\n%s", err, &out)
	}
}

func TestPolicyIsMetOnlyByEveryChunk(t *testing.T) {
	reply := &pb.GetPolicyReply{Usage: &pb.PolicyUsage{
		Total: &pb.PolicyAmount{Chunks: 2, Bytes: 1 << 60}, Meeting: &pb.PolicyAmount{Chunks: 1, Bytes: 1<<60 - 1},
	}}
	if share := shareMet(reply.Usage); share != "99%" || isMet(reply) {
		t.Errorf("with one byte left: %s, met: %v", share, isMet(reply))
	}
	if reply.Usage.Meeting = reply.Usage.Total; !isMet(reply) {
		t.Error("not met although every chunk meets it")
	}
	if reply.Usage.Partial = true; isMet(reply) {
		t.Error("met although the walk was cut short")
	}
}

func TestStatusShowsPolicies(t *testing.T) {
	coded := proto.Policy{Data: 4, Parity: 2}.WithDefaults().Wire()
	status := &pb.StatusReply{
		Chunks: &pb.ChunkStatus{Coding: &pb.CodingStatus{Coded: 9, Degraded: 2, Lost: 1}},
		Nodes:  []*pb.NodeStatus{{Host: "h1", Rack: "r1", Labels: []string{"ssd", "new"}}},
		Policies: &pb.PolicyStatus{
			DefaultPolicy: coded, Converting: &pb.PolicyAmount{Chunks: 3, Bytes: 3 << 20},
			Jobs: []*pb.PolicyJob{{Path: []byte("/a\n"), Policy: coded, Changed: 1200}, {}},
		},
	}
	var text strings.Builder
	if err := errors.Join(printStatus(&text, status), writeJSON(&text, plain(status.ProtoReflect()))); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"default policy erasure 4+2", "erasure-coded 9, 2 degraded <---, 1 lost <---", "h1 r1 ssd,new", "on too few hosts or racks",
		`"/a\n" is getting erasure 4+2`, "1,200 files so far", "1 more tree is queued", "3 chunks (3.0 MiB) left",
		`"path": "/a\n"`, `"spread": "auto"`,
	} {
		if !strings.Contains(strings.Join(strings.Fields(text.String()), " "), want) {
			t.Errorf("no %q in\n%s", want, &text)
		}
	}
}
