package gc

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/meta/internal/nodetest"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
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

func TestSettleMeasuresASharedFilesystemUntilNothingIsUnlinked(t *testing.T) {
	for filesystem, want := range map[string]int32{"": 1, "shared": 3} {
		synctest.Test(t, func(t *testing.T) {
			c := nodetest.New(t, 3)
			unlinking := func(node proto.NodeID, bytes uint64) {
				c.SetDisks(node, &pb.DiskStatus{TotalBytes: 1 << 40, FreeBytes: 1 << 39, CanReclaim: true, Filesystem: filesystem, UnlinkingBytes: bytes})
			}
			for node := range proto.NodeID(3) {
				unlinking(node+1, 100)
			}
			var rounds atomic.Int32
			c.Intercept(func(node proto.NodeID, cmd *pb.NodeCommand) proto.Kind {
				if node == 1 && cmd.GetDeleteFreed().GetMeasure() && rounds.Add(1) == 2 {
					unlinking(1, 0)
				}
				return proto.OK
			})
			if start(c, &world{}).Settle(t.Context()); rounds.Load() != want {
				t.Errorf("filesystem %q: %d measurements, want %d", filesystem, rounds.Load(), want)
			}
		})
	}
}
