package gc

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/meta/internal/nodetest"
	"github.com/distrifs/distrifs/proto"
)

func TestSettleDoesNotWaitForAnOrphanToAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 3)
		g := start(c, &world{})
		id := c.AddChunk(100, 1, 2, 3).ID
		unlinkFirst(t, c)
		began := time.Now()
		g.Settle(t.Context())
		if kept, took := c.Replica(1, id) != nil, time.Since(began); kept || took > reapDelays.Min {
			t.Errorf("kept the replica: %v, after %v", kept, took)
		}
	})
}

func TestAwaitedOrphansAgeAfterAStaleRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, w := nodetest.New(t, 3), &world{}
		r := &Reaper{Store: c.Store, Sessions: w, Leases: w, Tombstones: w, Log: c.Log, Now: time.Now}
		awaited := []proto.InodeID{c.AddChunk(100, 1, 2, 3).Inode}
		unlinkFirst(t, c)
		r.NoteStale()
		if left := r.reapRound(nil, awaited); len(left) != 1 {
			t.Error("a young orphan was freed just after a stale request")
		}
		time.Sleep(cautiousFor)
		if left := r.reapRound(nil, awaited); len(left) != 0 {
			t.Error("an awaited orphan was kept")
		}
	})
}
