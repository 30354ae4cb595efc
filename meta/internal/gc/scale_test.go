package gc

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/meta/internal/nodetest"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store/storetest"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func onFirstThree(int) []proto.NodeID { return []proto.NodeID{1, 2, 3} }

// poolOpen has every inode open but one.
type poolOpen struct {
	*world
	closed proto.InodeID
}

func (p poolOpen) IsOpen(ino proto.InodeID) bool { return ino != p.closed }

func TestReaperPassesOverFilesAndMostReservedInodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const pool, uncommitted = 8 * maxPatrol, 10
		c, w := nodetest.New(t, 3), &world{}
		c.AddChunks(50_000, onFirstThree)
		var last proto.InodeID
		for made := 0; made < pool; made += state.MaxAssign {
			last = storetest.Apply(t, c.Store, &state.Reserve{Chains: make([][]proto.NodeID, state.MaxAssign)}).Inodes[0]
		}
		storetest.Apply(t, c.Store, &state.Reserve{Chains: slices.Repeat([][]proto.NodeID{{1, 2, 3}}, uncommitted)})
		file := storetest.AddFile(t, c.Store, "g").Inode
		storetest.Apply(t, c.Store, &state.Unlink{Parent: proto.RootInode, Name: []byte("g")})
		for closed, rounds := range map[proto.InodeID]uint64{file: 2, last: pool/maxPatrol + 1} {
			r := &Reaper{
				Store: c.Store, Nodes: c.Nodes, Sessions: poolOpen{w, closed}, Leases: w, Tombstones: w,
				HasWriter: func(proto.ChunkID) bool { return true }, Log: c.Log, Now: time.Now,
			}
			var seen map[proto.InodeID]time.Time
			for range rounds {
				time.Sleep(reapEvery)
				seen = r.reapRound(seen, nil)
				r.dropRound(t.Context(), nil)
			}
			if kept := c.Store.Attr(closed).Inode != 0; kept || r.Visited() > rounds*(maxPatrol+uncommitted+2) {
				t.Errorf("after %d rounds and %d visits, inode %v is kept: %v", rounds, r.Visited(), closed, kept)
			}
		}
	})
}

func TestManySurplusReplicasWaitForNoTick(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 4)
		for _, id := range c.AddChunks(2*maxSurplus+10, onFirstThree) {
			c.Put(4, id, &pb.ReplicaState{Version: 1})
		}
		start(c, &world{})
		if time.Sleep(1500 * time.Millisecond); len(c.Nodes.SampleStrays(maxSurplus)) > 0 {
			t.Errorf("%d are left", len(c.Nodes.SampleStrays(maxSurplus)))
		}
	})
}
