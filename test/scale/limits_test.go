package scale

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/meta/metatest"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// nearTheLimit leaves 12,000 slots in the masters' tables, and fills 7,000 of the inodes'. With a snapshot,
// creating stops an eighth of the table before deleting does. That margin must exceed the 1,024 inodes
// that a mount can reserve at once, as it does in a real table.
func nearTheLimit(b *metatest.Builder) {
	b.SkipSlots(12_000)
	for i := range 7000 {
		b.MkdirAll("/ballast/" + strconv.Itoa(i))
	}
}

// All ids are near 2^31, and the real limit is within reach.
func TestHighestIds(t *testing.T) {
	c := cluster.Start(t, cluster.Options{Memory: true, ChunkSize: 1 << 20, Background: -1})
	c.Master.Stop()
	expect.NoError(t, metatest.Rewrite(c.Master.Dir, nearTheLimit))
	c.Master.Launch()
	c.WaitAlive()
	for range 2 {
		c.NewMaster().Launch()
		c.WaitMasters()
	}
	first, second := c.Mount(), c.Mount()
	shell := func(m *cluster.Mount, script string) string { return strings.TrimSpace(c.Shell(m.Path, script)) }
	reports := func(code string) bool {
		out, _ := c.Tool("health", "--json").Wait(cluster.JobLimit) // a problem makes it fail
		return strings.Contains(out, strconv.Quote(code))
	}

	c.Tool("trash", "set", ":/", "--keep", "1d").Must()
	shell(first, "mkdir dir; seq 400000 >dir/file; ln dir/file link; ln -s dir/file symlink; echo kept >removed; sync removed")
	if number, _ := strconv.Atoi(shell(second, "stat -c %i link")); number>>13 != 1<<18-1 {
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

	warned := false
	for batch := 0; ; batch++ {
		out := shell(first, fmt.Sprintf("for i in {1..100}; do LC_ALL=C touch f%d-$i 2>&1 || break; done", batch))
		if strings.Contains(out, "No space left on device") {
			break
		} else if out != "" || batch == 30 {
			t.Fatalf("after %d batches: %q", batch, out)
		}
		warned = warned || reports("table_near_limit")
	}
	if full := reports("table_full"); !warned || !full {
		t.Fatalf("health has warned: %v; it reports a full table: %v", warned, full)
	}
	c.Tool("trash", "set", ":/", "--keep", "0", "--yes").Must()
	shell(c.Mount(), "rm f*-*; until touch again; do sleep 0.1; done")
}
