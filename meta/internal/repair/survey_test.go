package repair

import (
	"context"
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/invariant/invarianttest"
	"github.com/distrifs/distrifs/meta/internal/nodetest"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store/storetest"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestMain(m *testing.M) { invarianttest.Main(m) }

func onFirstThree(int) []proto.NodeID { return []proto.NodeID{1, 2, 3} }

func TestIdleScansDoNotGrowWithTheTable(t *testing.T) {
	for _, chunks := range []int{10_000, 100_000} {
		synctest.Test(t, func(t *testing.T) {
			c := nodetest.New(t, 4)
			c.AddChunks(chunks, onFirstThree)
			s := newScheduler(c, never)
			c.Tasks.Go(s.Run)
			time.Sleep(2500 * time.Millisecond)
			before := s.Visited()
			for range 10 {
				time.Sleep(time.Second)
				if census, current := s.Census(t.Context()); !current || census.ByPolicy[c.Chunk(1).Policy].Chunks != uint64(chunks) {
					t.Errorf("%+v; current: %v", census, current)
				}
			}
			if got := s.Visited() - before; got != 10*patrolRegions*regionSlots {
				t.Errorf("%d slots of %d were visited in 10 s", got, chunks)
			}
		})
	}
}

// Copies take no time here, so a repair that waits for ticks or for whole scans would show.
func TestRepairVisitsTheTableOnlyAFewTimes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const chunks, every = 80_000, 16
		c := nodetest.New(t, 6)
		c.AddChunks(chunks, func(i int) []proto.NodeID {
			if i%every == 0 {
				return []proto.NodeID{1, 2, 3}
			}
			return []proto.NodeID{2, 3, 4}
		})
		s := newScheduler(c, never)
		c.Tasks.Go(s.Run)
		time.Sleep(1500 * time.Millisecond)
		before := s.Visited()
		c.Kill(1)
		if census, _ := s.Census(t.Context()); census.UnderReplicated == 0 {
			t.Error("the loss does not show at once")
		}
		time.Sleep(100 * time.Millisecond)
		census, current := s.Census(t.Context())
		if census.UnderReplicated != 0 || !current || s.Status().Repaired != chunks/every {
			t.Errorf("%d chunks lack replicas after %d jobs; current: %v", census.UnderReplicated, s.Status().Repaired, current)
		}
		if visited := s.Visited() - before; visited > 5*chunks {
			t.Errorf("%d visits to %d slots", visited, chunks)
		}
	})
}

// A chunk with one replica comes first, wherever it is in the table.
func TestNeediestFirstAcrossRegions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 5)
		c.AddChunks(2*minQueued, func(int) []proto.NodeID { return []proto.NodeID{1, 3, 4} })
		worst := c.AddChunk(100, 1, 2, 3)
		c.Kill(1)
		c.Kill(2)
		s := newScheduler(c, never)
		s.Scan(t.Context())
		if _, waiting, _ := s.queue.snapshot(); waiting[0].chunk != worst.ID || s.Status().Waiting != 2*minQueued+1 {
			t.Errorf("%v comes first, and %d wait", waiting[0].chunk, s.Status().Waiting)
		}
	})
}

// judgeAll is the census of a plain scan.
func judgeAll(t *testing.T, s *Scheduler) Census {
	n, topology := Census{ByPolicy: map[proto.Policy]*PolicyCensus{}}, s.cfg.Nodes.Topology()
	s.cfg.Store.EachChunk(t.Context(), func(st *state.State, c state.Chunk) bool {
		if !c.Committed {
			return true
		}
		if n.ByPolicy[c.Policy] == nil {
			n.ByPolicy[c.Policy] = &PolicyCensus{}
		}
		own, good := n.ByPolicy[c.Policy], s.cfg.Nodes.Good(c)
		v := s.Judge(topology, st, c, good)
		for counter, applies := range map[*uint64]bool{
			&own.Chunks: true, &own.Unmet: v != Meets && v != Missing, &n.UnderReplicated: v == Short || v == Degraded,
			&n.Missing: v == Missing, &n.Misplaced: v == Misplaced || v == Unlabeled, &n.Unlabeled: v == Unlabeled,
		} {
			if applies {
				*counter++
			}
		}
		if s.requested(v, topology, st, c, good) {
			own.Converting, n.Converting, n.ConvertingBytes = own.Converting+1, n.Converting+1, n.ConvertingBytes+s.Length(st, c)
		}
		return true
	})
	return n
}

func TestCensusFollowsEveryChange(t *testing.T) {
	policies := []proto.Policy{{Replicas: 3}, {Replicas: 2}, {Replicas: 4}, {Replicas: 3, Label: "ssd"}, {Replicas: 3, Data: 2, Parity: 1}}
	for seed := range uint64(40) {
		synctest.Test(t, func(t *testing.T) {
			c, random := nodetest.New(t, 5), rand.New(rand.NewPCG(seed, 0))
			s := newScheduler(c, never)
			var chunks []state.Chunk
			for range 3 { // one in each region, among chunks that stay settled
				chunks = append(chunks, c.AddChunk(100, 1, 2, 3))
				c.AddChunks(regionSlots, onFirstThree)
			}
			for step := range 6 {
				s.Census(t.Context())
				chunk, node := c.Chunk(chunks[random.IntN(len(chunks))].ID), proto.NodeID(1+random.IntN(5))
				switch random.IntN(8) {
				case 0:
					c.Put(node, chunk.ID, &pb.ReplicaState{Version: uint64(chunk.Version), Corrupt: random.IntN(2) == 0})
				case 1:
					c.Kill(node)
				case 2:
					c.Nodes.SetSite(node, proto.Site{Host: fmt.Sprint("host", random.IntN(2)), Labels: []string{"ssd"}})
				case 3:
					storetest.Apply(t, c.Store, &state.SetChain{Chunk: chunk.ID, From: chunk.Version, To: chunk.Version + 1, Chain: []proto.NodeID{1, 2, 3, 4}})
				case 4, 5:
					storetest.Apply(t, c.Store, &state.SetAttr{Inode: chunk.Inode, Set: state.SetSize, Size: 100 + uint64(step)<<22})
				default:
					p := policies[random.IntN(len(policies))].WithDefaults()
					storetest.Apply(t, c.Store, &state.SetPolicy{Inode: chunk.Inode, Parent: proto.RootInode, Policy: p})
				}
				if got, _ := s.Census(t.Context()); !reflect.DeepEqual(got, judgeAll(t, s)) {
					t.Fatalf("seed %d, step %d: %s, but a scan finds %s", seed, step, describe(got), describe(judgeAll(t, s)))
				}
			}
		})
	}
}

func TestPatrolNoticesAnUnreportedChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 3)
		chunk := c.AddChunk(100, 1, 2, 3)
		s := newScheduler(c, never)
		s.Scan(t.Context())
		c.Nodes.Watch(nil)
		c.Put(1, chunk.ID, &pb.ReplicaState{Version: 1, Corrupt: true})
		invarianttest.Fires(t, "changed unreported", func() { s.scan(t.Context(), true) })
	})
}

// The master cancels a term's tasks and ends their watches, and waits for them only then.
func TestPatrolAcceptsChangesAfterItsTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 3)
		chunk := c.AddChunk(100, 1, 2, 3)
		s := newScheduler(c, never)
		s.Scan(t.Context())
		term, end := context.WithCancel(t.Context())
		end()
		c.Nodes.Watch(nil)
		c.Put(1, chunk.ID, &pb.ReplicaState{Version: 1, Corrupt: true})
		if s.scan(term, true); s.survey.settled(0) {
			t.Error("the patrol has not seen the change")
		}
	})
}

func describe(n Census) string {
	text := fmt.Sprintf("%+v", n)
	for p, own := range n.ByPolicy {
		text += fmt.Sprintf("; %v: %+v", p, *own)
	}
	return text
}
