package gc

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/meta/internal/nodetest"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store/storetest"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Each of these conditions keeps garbage alive.
const (
	nothing = iota
	inGrace
	open
	leased
	retained
	safeMode
	unconfirmed
	conditions
)

// world stands for sessions, leases and tombstones, with one condition in force.
type world struct{ atomic.Int32 }

func (w *world) is(condition int32) bool                          { return w.Load() == condition }
func (w *world) IsOpen(proto.InodeID) bool                        { return w.is(open) }
func (w *world) AbsentMayHold(footprint.Hold, proto.InodeID) bool { return w.is(inGrace) }
func (w *world) GraceOver() bool                                  { return !w.is(inGrace) }
func (w *world) Doom(list []proto.InodeID) []proto.InodeID        { return list }
func (w *world) Retains(proto.InodeID, bool) bool                 { return w.is(retained) }
func (w *world) RetainsReserved(*state.State, proto.InodeID) bool { return w.is(retained) }

func (w *world) RecallOrphans(list []proto.InodeID) []proto.InodeID {
	if w.is(leased) {
		return nil
	}
	return list
}

func (w *world) Revoke(context.Context, string, proto.InodeID) (func(), error) {
	if w.is(leased) {
		return nil, proto.Interrupted
	}
	return func() {}, nil
}

func start(c *nodetest.Cluster, w *world) *Collector {
	g := New(Config{
		Store: c.Store, Nodes: c.Nodes, Commands: c.Commands, Locks: c.Locks, Sessions: w, Log: c.Log, Done: c.Tasks.Done(),
		InSafeMode: func() bool { return w.is(safeMode) }, Confirmed: func() bool { return !w.is(unconfirmed) },
		UpdateCapacity: func() (none registry.Capacity) { return }, SurplusEvery: time.Second,
	})
	c.Store.Observe(func(_ *state.State, _ state.Command, _ []state.Chunk, r *state.Result) { g.Freed(r.Freed) })
	reaper := &Reaper{
		Store: c.Store, Nodes: c.Nodes, Sessions: w, Leases: w, Tombstones: w, HasWriter: func(proto.ChunkID) bool { return true },
		Log: c.Log, Now: time.Now, Grace: 10 * time.Second, Hurry: g.AwaitsOrphans(),
	}
	c.Tasks.Go(g.Run)
	c.Tasks.Go(reaper.Run)
	return g
}

func unlinkFirst(t *testing.T, c *nodetest.Cluster) {
	storetest.Apply(t, c.Store, &state.Unlink{Parent: proto.RootInode, Name: []byte("f1")})
}

func TestGarbageStaysWhileItMayBeNeeded(t *testing.T) {
	for condition := int32(inGrace); condition < conditions; condition++ {
		synctest.Test(t, func(t *testing.T) {
			c, w := nodetest.New(t, 3), &world{}
			w.Store(condition)
			start(c, w)
			unlinked := c.AddChunk(100, 1, 2, 3).ID
			unlinkFirst(t, c)
			uncommitted := storetest.AddFile(t, c.Store, "g", 1, 2, 3).Chunks[0].ID
			c.Put(1, uncommitted, &pb.ReplicaState{Version: 1})
			for _, want := range []bool{true, false} {
				time.Sleep(time.Minute)
				if a, b := c.Replica(1, unlinked) != nil, c.Replica(1, uncommitted) != nil; a != want || b != want {
					t.Errorf("condition %d in force: %v; kept the unlinked chunk: %v, the uncommitted one: %v", condition, want, a, b)
				}
				w.Store(nothing)
			}
		})
	}
}

func TestOnlyProvablySurplusReplicasAreDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 4)
		g := start(c, &world{})
		surplus, newer, degraded, foreign := c.AddChunk(1, 1, 2, 3).ID, c.AddChunk(1, 1, 2, 3).ID, c.AddChunk(1, 1, 2).ID, proto.MakeID(500, 0)
		for id, version := range map[proto.ChunkID]uint64{surplus: 1, newer: 2, degraded: 1, proto.ChunkID(foreign): 1} {
			c.Put(4, id, &pb.ReplicaState{Version: version})
		}
		g.Orphaned([]registry.Stray{{Node: 4, Chunk: proto.ChunkID(foreign), Replica: registry.Replica{Version: 1}}})
		time.Sleep(time.Minute)
		for id, want := range map[proto.ChunkID]bool{surplus: false, newer: true, degraded: true, proto.ChunkID(foreign): true} {
			if kept := c.Replica(4, id) != nil; kept != want {
				t.Errorf("chunk %v kept: %v", id, kept)
			}
		}
	})
}

// Nothing repairs an uncommitted chunk, and the disk of such a replica could never be drained.
func TestOlderReplicaOfAShortUncommittedChunkIsDeleted(t *testing.T) {
	for _, committed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c, w := nodetest.New(t, 4), &world{}
			w.Store(open) // or the chunk would be dropped
			start(c, w)
			file := storetest.AddFile(t, c.Store, "f", 1, 2, 3)
			id := file.Chunks[0].ID
			storetest.Apply(t, c.Store, &state.SetChain{Chunk: id, From: 1, To: 2, Chain: []proto.NodeID{1, 2}})
			if committed {
				storetest.Apply(t, c.Store, &state.Commit{Inode: file.Inode, Size: 1, Chunks: []proto.ChunkID{id}})
			}
			for node, version := range map[proto.NodeID]uint64{1: 2, 2: 2, 3: 1, 4: 2} {
				c.Put(node, id, &pb.ReplicaState{Version: version, Length: 1})
			}
			time.Sleep(time.Minute)
			for node, want := range map[proto.NodeID]bool{1: true, 2: true, 3: committed, 4: true} {
				if kept := c.Replica(node, id) != nil; kept != want {
					t.Errorf("committed: %v; chunkserver %d has kept its replica: %v", committed, node, kept)
				}
			}
		})
	}
}

func TestSettleDeletesWhatIsFreeAndWaitsForNothingElse(t *testing.T) {
	for condition, limit := range map[int32]time.Duration{nothing: 2 * minOrphanAge, open: 0, inGrace: 0, safeMode: 2 * minOrphanAge, leased: stalledAfter} {
		synctest.Test(t, func(t *testing.T) {
			c, w := nodetest.New(t, 3), &world{}
			w.Store(condition)
			g := start(c, w)
			id := c.AddChunk(100, 1, 2, 3).ID
			unlinkFirst(t, c)
			began := time.Now()
			g.Settle(t.Context())
			if kept, took := c.Replica(1, id) != nil, time.Since(began); kept != (condition != nothing) || took > limit+orphanPoll {
				t.Errorf("condition %d: kept the replica: %v, after %v", condition, kept, took)
			}
		})
	}
}

func TestReclaimComesBeforeNoSpace(t *testing.T) {
	for condition, want := range map[int32]proto.Kind{nothing: proto.OK, open: proto.NoSpace, inGrace: proto.Unavailable, safeMode: proto.Unavailable} {
		synctest.Test(t, func(t *testing.T) {
			c, w := nodetest.New(t, 3), &world{}
			w.Store(condition)
			g := start(c, w)
			id := c.AddChunk(100, 1, 2, 3).ID
			unlinkFirst(t, c)
			err := g.WithReclaim(t.Context(), func() error {
				if c.Replica(1, id) != nil {
					return proto.NoSpace
				}
				return nil
			})
			if proto.KindOf(err) != want {
				t.Errorf("condition %d: %v, want %v", condition, err, want)
			}
		})
	}
}

// A few deletions go out at once and many over several rounds, each exactly once.
func TestDeletionsArePaced(t *testing.T) {
	for count, rounds := range map[int]int{minBatch: 1, 5000: 75, 1 << 18: 400} {
		queue := newDeleteQueue()
		for id := range count {
			queue.add(1, proto.ChunkID(id), 3)
			queue.add(1, proto.ChunkID(id), 2)
		}
		ordered, taken := map[proto.ChunkID]bool{}, 0
		for ; queue.len() > 0; taken++ {
			part := queue.take(1)
			if len(part) > maxBatch || taken == 0 && len(part) > max(minBatch, count/batchDivisor) {
				t.Fatalf("%d of %d at once", len(part), count)
			}
			for id, version := range part {
				if ordered[id] || version != 3 {
					t.Fatalf("chunk %v up to version %d, before: %t", id, version, ordered[id])
				}
				ordered[id] = true
			}
		}
		if len(ordered) != count || taken > rounds {
			t.Errorf("%d of %d in %d rounds", len(ordered), count, taken)
		}
	}
}

// Chunks that do not fit into a round do not start a new grace period.
func TestMoreChunksThanARoundDrops(t *testing.T) {
	const grace = time.Minute
	chunks := make([]state.Chunk, maxDrops+10)
	for i := range chunks {
		chunks[i].ID = proto.ChunkID(i + 1)
	}
	begin := time.Unix(1e9, 0)
	due, unused := graceOver(chunks, nil, begin, grace)
	if len(due) != 0 || len(unused) != len(chunks) {
		t.Fatalf("at first sight %d are due, and %d are not", len(due), len(unused))
	}
	due, unused = graceOver(chunks, unused, begin.Add(grace), grace)
	if len(due) != maxDrops || len(unused) != 10 {
		t.Fatalf("after the grace %d are due, and %d are not", len(due), len(unused))
	}
	due, unused = graceOver(chunks[maxDrops:], unused, begin.Add(grace+1), grace)
	if len(due) != 10 || len(unused) != 0 {
		t.Errorf("the round after, %d are due, and %d are not", len(due), len(unused))
	}
}

func TestReplicasOfADeadChunkserverAreNotPending(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, w := nodetest.New(t, 3), &world{}
		w.Store(safeMode)
		g := start(c, w)
		g.Freed([]state.Chunk{c.AddChunk(100, 1, 2, 3)})
		all := g.Pending()
		if c.Kill(3); all != 3 || g.Pending() != 2 {
			t.Errorf("%d deletions are pending, and %d after a death", all, g.Pending())
		}
	})
}
