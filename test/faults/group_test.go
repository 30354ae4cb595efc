package faults

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// group describes three masters without the race detector, which would take too long.
func group(masterArgs ...string) cluster.Options {
	return cluster.Options{Masters: 3, ChunkSize: 1 << 20, Memory: true, Plain: true, MasterArgs: masterArgs}
}

func newNetwork(t *testing.T) *cluster.Network {
	network, err := cluster.NewNetwork(t)
	if err != nil {
		t.Skip(err)
	}
	return network
}

// await repeats a command of the CLI until its output contains want.
func await(t *testing.T, c *cluster.Cluster, want string, args ...string) {
	t.Helper()
	cluster.Until(t, cluster.StartLimit, fmt.Sprintf("%v shows %q", args, want), func() error {
		if out, _ := c.Tool(args...).Wait(cluster.StopLimit); !strings.Contains(out, want) {
			time.Sleep(200 * time.Millisecond) // each attempt costs a process
			return fmt.Errorf("it shows\n%s", out)
		}
		return nil
	})
}

// wantRefusal starts a master, which must exit with status 1 and a last line that has all mentions.
func wantRefusal(t *testing.T, p *cluster.Process, mentions ...string) {
	t.Helper()
	p.Launch()
	code := p.Wait(cluster.StopLimit)
	out := strings.TrimSpace(p.Output())
	last := out[strings.LastIndexByte(out, '\n')+1:]
	if code != 1 || slices.ContainsFunc(mentions, func(m string) bool { return !strings.Contains(last, m) }) {
		t.Fatalf("%s: exit code %d and %q, want 1 and %q", p.Name, code, last, mentions)
	}
}

// rejoin starts a stopped master on an empty directory, with --join.
func rejoin(t *testing.T, p *cluster.Process, masters string) {
	t.Helper()
	expect.NoError(t, os.RemoveAll(p.Dir))
	p.Args = append(p.Args, "--join", masters)
	p.Launch()
}

// finish verifies all that was written, and the cluster's own consistency.
func finish(t *testing.T, c *cluster.Cluster, load *cluster.Load) {
	t.Helper()
	load.Finish()
	await(t, c, "0 lost, 0 under-replicated, 0 stale, 0 orphaned", "fsck")
}
