package repair

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/meta/internal/chain/chaintest"
	"github.com/distrifs/distrifs/meta/internal/coding/codingtest"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/nodetest"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func newScheduler(c *nodetest.Cluster, inSafeMode func() bool) *Scheduler {
	chains := chaintest.New(c)
	return New(Config{
		Store: c.Store, Nodes: c.Nodes, Commands: c.Commands, Locks: c.Locks, Chains: chains, Log: c.Log, Now: time.Now,
		Coding: codingtest.New(c, chains),
		Wake:   make(chan struct{}, 1), InSafeMode: inSafeMode, IsOpen: func(proto.InodeID) bool { return false },
		Recall:    func(inodes []proto.InodeID) []proto.InodeID { return inodes },
		ScanEvery: time.Second, DeadAfter: nodetest.DeadAfter, Quiet: nodetest.Quiet, Heartbeat: time.Second, Streams: 1,
	})
}

func never() bool { return false }

func TestRepairWaitsForSafeMode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 4)
		chunk := c.AddChunk(100, 1, 2, 3)
		var safe atomic.Bool
		safe.Store(true)
		s := newScheduler(c, safe.Load)
		c.Tasks.Go(s.Run)
		c.Kill(2)
		time.Sleep(time.Minute)
		if now := c.Chunk(chunk.ID); now.Version != 1 {
			t.Errorf("changed in safe mode: %+v", now)
		}
		safe.Store(false)
		time.Sleep(2 * time.Second)
		if now := c.Chunk(chunk.ID); !slices.Equal(now.Chain, []proto.NodeID{1, 3, 4}) || c.Nodes.Good(now) != 3 || s.Status().Repaired != 1 {
			t.Errorf("after safe mode: %+v, %v", now, s.Status())
		}
	})
}

func TestMoveNeverLowersRedundancy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 4)
		chunk := c.AddChunk(100, 1, 2, 3)
		s := newScheduler(c, never)
		c.Intercept(func(_ proto.NodeID, cmd *pb.NodeCommand) proto.Kind {
			if now, _ := c.Store.Chunk(chunk.ID); !slices.Contains(now.Chain, 1) && c.Nodes.Holds(4, now).Version == 0 {
				t.Errorf("chunkserver 1 left before 4 had its copy: %v", cmd)
			}
			return proto.OK
		})
		c.Nodes.Operate(state.NodeInfo{ID: 1, Decommissioned: true})
		c.Tasks.Go(s.Run)
		time.Sleep(time.Minute)
		left, known := s.ToMove(1)
		if now := c.Chunk(chunk.ID); !slices.Equal(now.Chain, []proto.NodeID{2, 3, 4}) || c.Nodes.Good(now) != 3 || left != 0 || !known {
			t.Errorf("%+v with %d chunks to move (known: %v)", now, left, known)
		}
	})
}

// The chunks with the fewest good replicas are repaired first.
func TestNeediestFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 5)
		worst := map[proto.ChunkID]bool{}
		for range 4 {
			c.AddChunk(1<<20, 1, 3, 4)
			worst[c.AddChunk(1<<20, 1, 2, 3).ID] = true
			c.AddChunk(1<<20, 2, 3, 5)
		}
		c.Intercept(func(_ proto.NodeID, cmd *pb.NodeCommand) proto.Kind {
			if cmd.GetCopy() != nil {
				time.Sleep(10 * time.Second)
			}
			return proto.OK
		})
		s := newScheduler(c, never)
		c.Kill(1)
		c.Kill(2)
		c.Tasks.Go(s.Run)
		time.Sleep(2500 * time.Millisecond)
		s.queue.mu.Lock()
		defer s.queue.mu.Unlock()
		if len(s.queue.active) == 0 || len(s.queue.waiting) < 8 {
			t.Errorf("%d chunks are being repaired and %d wait", len(s.queue.active), len(s.queue.waiting))
		}
		for id, it := range s.queue.active {
			if !worst[id] || it.good != 1 {
				t.Errorf("chunk %v with %d good replicas came first", id, it.good)
			}
		}
		if !slices.IsSortedFunc(s.queue.waiting, func(a, b item) int { return a.good - b.good }) {
			t.Errorf("the queue is not in order: %v", s.queue.waiting)
		}
	})
}

// Large chunks move, not hundreds of small ones that make no difference.
func TestRebalanceMovesFewChunks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 4)
		for range 50 {
			c.AddChunk(100, 1, 2, 3)
		}
		for range 20 {
			c.AddChunk(1<<20, 1, 2, 3)
		}
		s := newScheduler(c, never)
		for excess, want := range map[uint64]int{4 << 20: 4, 5<<20 - 1: 4, 1 << 19: 1} {
			b := imbalance{from: 1, share: 1, excess: excess, to: c.Nodes.Uses()[1:]}
			candidates, _ := s.movable(t.Context(), b)
			batch := b.assign(candidates, true)
			if len(batch) != want || slices.ContainsFunc(batch, func(it item) bool { return it.bytes != 1<<20 }) {
				t.Errorf("for %d bytes: %v", excess, batch)
			}
		}
	})
}

// Two jobs at a time that each copy 64 bytes in 8 s give a steady 16 bytes per second.
func TestMeter(t *testing.T) {
	at := func(seconds int) time.Time { return time.Unix(1e9, 0).Add(time.Duration(seconds) * time.Second) }
	var m meter
	if got := m.rate(at(0)); got != 0 {
		t.Errorf("nothing was measured: %d", got)
	}
	for end := 8; end <= 80; end += 8 {
		for range 2 {
			m.add(sample{at(end - 8), at(end), 64})
		}
		for _, now := range []int{end, end + 7} {
			if got := m.rate(at(now)); got != 16 {
				t.Errorf("after %d s: %d", now, got)
			}
		}
	}
	if got := m.rate(at(80 + 27)); got != 0 {
		t.Errorf("long afterwards: %d", got)
	}
}

// A writer reports a chain whose addresses a planned change has hidden. Nothing has failed.
func TestAReportWithoutSuspectsIsNotUnderReplication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 3)
		chunk, s := c.AddChunk(100, 1, 2, 3), newScheduler(c, never)
		c.Intercept(func(_ proto.NodeID, cmd *pb.NodeCommand) proto.Kind {
			if census, _ := s.Census(t.Context()); census.UnderReplicated+census.Missing > 0 {
				t.Errorf("the chunk is under-replicated during %v", cmd)
			}
			return proto.OK
		})
		report := &pb.ReportChainFailureRequest{Chunk: uint64(chunk.ID), Version: uint64(chunk.Version)}
		at, err := s.cfg.Chains.ReportFailure(t.Context(), report, "test", func(*state.State, proto.InodeID) proto.Kind { return proto.OK })
		if err != nil || at.Version <= report.Version {
			t.Errorf("the chain is %v (%v)", at, err)
		}
	})
}

// Replicas adopt a version after it is logged. The census holds that against a chunk only if the
// change was not planned, or has ended without them.
func TestPlannedChangesAreNotUnderReplication(t *testing.T) {
	proceed := func() error { return nil }
	for name, change := range map[string]func(context.Context, *Scheduler, state.Chunk){
		"seal": func(ctx context.Context, s *Scheduler, c state.Chunk) { _, _ = s.cfg.Chains.Seal(ctx, c, proceed) },
		"trim": func(ctx context.Context, s *Scheduler, c state.Chunk) { _ = s.cfg.Chains.Trim(ctx, c, 1, proceed) },
		"move": func(ctx context.Context, s *Scheduler, c state.Chunk) {
			s.move(ctx, c, item{}, health.MovePlan{Keep: c.Chain[1:], Leaving: c.Chain[:1]}, []proto.NodeID{4})
		},
	} {
		for _, failing := range []proto.NodeID{0, 3} {
			synctest.Test(t, func(t *testing.T) {
				c := nodetest.New(t, 4)
				chunk, s := c.AddChunk(100, 1, 2, 3), newScheduler(c, never)
				lacking := func() uint64 {
					census, _ := s.Census(t.Context())
					return census.UnderReplicated + census.Missing
				}
				var commands atomic.Int32
				c.Intercept(func(node proto.NodeID, cmd *pb.NodeCommand) proto.Kind {
					if commands.Add(1); lacking() > 0 {
						t.Errorf("%s: the chunk is under-replicated during %v", name, cmd)
					}
					if node == failing {
						return proto.IO
					}
					return proto.OK
				})
				change(t.Context(), s, chunk)
				if failed := lacking() > 0; commands.Load() == 0 || failed != (failing != 0) {
					t.Errorf("%s with failing chunkserver %d: under-replicated after %d commands: %v", name, failing, commands.Load(), failed)
				}
			})
		}
	}
}
