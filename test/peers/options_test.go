package main

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/tools/workload"
)

func parse(args string) (*options, error) { return parseOptions(strings.Fields(args), io.Discard) }

func TestInvalidOptions(t *testing.T) {
	for args, want := range map[string]string{
		"-systems distrifs,seaweedfs": "seaweedfs is no longer supported",
		"-systems nfs":                `unknown system "nfs"`,
		"-dir cephfs=/mnt":            "named twice",
		"-dir /mnt":                   "expected NAME=DIR",
		"-only speed":                 `no workload matches "speed"`,
		"-rounds 0":                   "must be positive",
		"-delay 1500us":               "whole number of milliseconds",
		"-rate -1":                    "must be positive",
		"-rate 1000 -delay 1ms":       "cannot be combined",
		"-rate 1000 -dir nfs=/mnt":    "cannot be combined",
		"-rate 1000 -programs":        "cannot be combined",
		"-mount-options ro -publish":  "cannot be combined",
		"-programs -only seq":         "such as python, or one of the groups everyday, trees, databases",
		"-baseline /absent":           "has no distrifs-master",
		"-baseline . -publish":        "cannot be combined",
		"-store /absent":              "no such file",
		"results.json":                "unexpected argument",
	} {
		if _, err := parse(args); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", args, err, want)
		}
	}
}

func TestOnlyFullRunsArePublished(t *testing.T) {
	for args, want := range map[string]bool{
		"": true, "-delay 1ms": true, "-store .": true, "-scripts x": true, "-publish=false": false,
		"-rate 1000": true, "-rate 1000 -rounds 1": false,
		"-programs -delay 1ms": true, "-programs -mount-options no-leases": false,
		"-only seq": false, "-rounds 1": false, "-systems distrifs": false, "-scale 50 -publish": true,
	} {
		if o, err := parse(args); err != nil || o.publish != want {
			t.Errorf("%q: %+v, %v", args, o, err)
		}
	}
}

func TestAFullRunInMemoryEndsWithTheLinkRun(t *testing.T) {
	for args, want := range map[string]bool{
		"": true, "-publish=false": true, "-out x.json": true,
		"-only seq": false, "-scale 50 -publish": false, "-delay 1ms": false, "-rate 1000": false,
	} {
		o, err := parse(args)
		if err != nil || (o.next != nil) != want {
			t.Fatalf("%q: %+v, %v", args, o, err)
		}
		if n := o.next; want && (n.kind != kindLink || n.rate != 1000 || n.publish != o.publish || n.out == o.out) {
			t.Errorf("%q is followed by %+v", args, n)
		}
	}
}

func TestTheLinkRunNeedsNoPeers(t *testing.T) {
	o, err := parse("-rate 1000")
	if err != nil {
		t.Fatal(err)
	}
	if got := namesOf(o.systems); !slices.Equal(got, []string{reference, production}) || len(o.workloads) != 4 {
		t.Errorf("it runs %d workloads on %v", len(o.workloads), got)
	}
}

func TestProgramsRunBesideALocalDirectory(t *testing.T) {
	o, err := parse("-programs -delay 1ms")
	if err != nil {
		t.Fatal(err)
	}
	r := newResults(o)
	if last := r.Systems[len(r.Systems)-1]; !last.Local || last.isPeer() || r.subject() != production || r.Kind != kindProgramsDelay {
		t.Errorf("%+v", r)
	}
	if tasks := tasksFor(o.systems[len(o.systems)-1], o.workloads); len(tasks) != 19 || o.next != nil {
		t.Errorf("%d tasks, followed by %+v", len(tasks), o.next)
	}
}

func TestABaselineStandsForThePeers(t *testing.T) {
	bin := t.TempDir()
	if err := os.WriteFile(filepath.Join(bin, "distrifs-master"), nil, 0o755); err != nil {
		t.Fatal(err)
	}
	o, err := parse("-baseline " + bin)
	if err != nil {
		t.Fatal(err)
	}
	got := newResults(o).Systems
	if len(got) != 2 || !got[0].Ours || got[1].Ours || o.publish || o.next != nil {
		t.Errorf("columns %+v, options %+v", got, o)
	}
	if a, b := tasksFor(o.systems[0], o.workloads), tasksFor(o.systems[1], o.workloads); !slices.Equal(a, b) {
		t.Errorf("%d tasks take turns with %d", len(a), len(b))
	}
	if _, err := parse("-systems moosefs -baseline " + bin); err == nil || !strings.Contains(err.Error(), "the peer moosefs") {
		t.Errorf("beside a peer: %v", err)
	}
}

func TestEachRoundStartsWithAnotherSystem(t *testing.T) {
	all := allSystems()
	for n := 2; n <= len(all); n++ {
		for rounds := 2; rounds <= n; rounds++ {
			firsts := map[*system]bool{}
			for round := range rounds {
				firsts[orderOf(all[:n], round, rounds)[0]] = true
			}
			if len(firsts) != rounds {
				t.Errorf("%d rounds of %d systems start with %d of them", rounds, n, len(firsts))
			}
		}
	}
}

func TestOnlyDistriFSRunsScalingRows(t *testing.T) {
	list, _ := workload.Select(workload.All(workload.Config{}), "mixed,append_both")
	const mixed = "mixed_70_30_4k_direct_4j"
	for s, want := range map[*system][]string{
		distrifs(reference, 1, false): {mixed, "append_both", "append_both_8m"},
		moosefs():                     {mixed, "append_both"},
		{external: []string{"/mnt"}}:  {mixed},
	} {
		var rows []string
		for _, task := range tasksFor(s, list) {
			rows = append(rows, task.Name)
		}
		if !slices.Equal(rows, want) {
			t.Errorf("%s runs %v, want %v", s.name, rows, want)
		}
	}
}
