package scale

import (
	"strconv"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// The masters' tables begin 10,000 slots before their end, so all ids are near 2^31 and the real limit is
// within reach.
func TestHighestIds(t *testing.T) {
	c := cluster.Start(t, cluster.Options{Memory: true, ChunkSize: 1 << 20, Background: -1})
	c.Master.Stop()
	expect.NoError(t, rewrite(c.Master.Dir, func(b *builder) error { b.SkipSlots(10_000); return nil }))
	c.Master.Launch()
	c.WaitAlive()
	for range 2 {
		c.NewMaster().Launch()
		c.WaitMasters()
	}
	first, second := c.Mount(), c.Mount()
	shell := func(m *cluster.Mount, script string) string { return strings.TrimSpace(c.Shell(m.Path, script)) }
	wantHealth := func(code string) {
		t.Helper()
		if out, _ := c.Tool("health", "--json").Wait(cluster.JobLimit); !strings.Contains(out, strconv.Quote(code)) {
			t.Fatalf("health lacks %s:\n%s", code, out)
		}
	}

	c.Tool("trash", "set", ":/", "--keep", "1d").Must()
	shell(first, "mkdir dir; seq 400000 >dir/file; ln dir/file link; ln -s dir/file symlink; echo kept >removed; sync removed")
	if number, _ := strconv.Atoi(shell(second, "stat -c %i link")); number>>14 != 1<<17-1 {
		t.Fatalf("the inode number %d is not near 2^31", number)
	}
	c.Tool("snapshot", "create", ":/", "s").Must()
	shell(first, "echo changed 1<>dir/file; sync dir/file; rm removed")
	c.Leader().Stop() // another one leads, with the state that it was sent
	c.Leader()
	c.Restart() // from their checkpoints
	c.Tool("trash", "restore", ":/removed").Must()
	shell(second, `seq 400000 | cmp - .snapshots/s/symlink; test $(head -1 symlink) = changed; test $(<removed) = kept`)
	expect.NoError(t, await(func() error { _, err := c.Tool("fsck", "--reload").Wait(cluster.JobLimit); return err }))

	shell(first, "touch {1..6000}; sync .")
	wantHealth("table_near_limit")
	if out := shell(first, "LC_ALL=C touch {6001..10000} 2>&1 || true"); !strings.Contains(out, "No space left on device") {
		t.Fatalf("more files than slots: %q", out)
	}
	wantHealth("table_full")
	c.Tool("trash", "set", ":/", "--keep", "0", "--yes").Must()
	shell(c.Mount(), "rm {1..1000}; until touch again; do sleep 0.1; done")
}
