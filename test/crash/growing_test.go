package crash

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func init() { cluster.Register("keep a log", keepLog) }

// recordsBeforeKill take the log into its second chunk.
const recordsBeforeKill = 1000

// record is the text of a log's nth entry. Lengths differ, and cross the borders of blocks and chunks.
func record(n int) []byte {
	return append(bytes.Repeat(fmt.Appendf(nil, "%d ", n), 1+n%700), '\n')
}

// keepLog appends records, syncs each, and then writes its number down.
func keepLog(args []string) error {
	log, err := os.OpenFile(args[0], os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	synced, err := newProgress(args[1])
	if err != nil {
		return err
	}
	for n := 0; ; n++ {
		if _, err := log.Write(record(n)); err != nil {
			return err
		}
		if err := log.Sync(); err != nil {
			return err
		}
		if err := synced.note(n); err != nil {
			return err
		}
	}
}

// The master hears seldom of a file that is appended to and synced. Its writer's machine dies, alone, with the master, or with
// a chunkserver: all that was synced is there, and nothing but what was written. G1, G7, G8
func TestALogOutlivesItsWriter(t *testing.T) {
	testsize.Timers(t)
	t.Parallel()
	c := cluster.Start(t, cluster.Options{ChunkSize: 1 << 20, MasterArgs: []string{"--lease-time", "1s"}})
	look := c.Mount()
	for round, also := range []func(){
		func() {},
		func() { c.Master.Kill(); c.Master.Launch() },
		func() { c.Chunkservers[0].Kill() },
	} {
		m := c.Mount()
		name, note := fmt.Sprint("log-", round), filepath.Join(t.TempDir(), "synced")
		job := c.Job("keep a log", filepath.Join(m.Path, name), note)
		awaitProgress(t, job, note, recordsBeforeKill)
		m.Kill()
		also()
		if out, err := job.Wait(cluster.JobLimit); err == nil {
			t.Fatalf("the job goes on without the mount: %s", out)
		}
		last := noted(note)
		got, err := os.ReadFile(filepath.Join(look.Path, name))
		expect.NoError(t, err)
		t.Logf("round %d: %d bytes, record %d was synced", round, len(got), last)
		for n := 0; n <= last || len(got) > 0; n++ {
			want := record(n)
			if n > last {
				want = want[:min(len(want), len(got))] // the last write may be there in part
			}
			if !bytes.HasPrefix(got, want) {
				t.Fatalf("record %d of %d that were synced is missing: %d bytes are left, %.50q", n, last, len(got), got)
			}
			got = got[len(want):]
		}
	}
}
