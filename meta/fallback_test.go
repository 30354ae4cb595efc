package meta

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A member is given up on a suspicion, and the only other one with the bytes loses them when it is to go on:
// the first has them still.
func TestWhoWasGivenUpIsGoneBackTo(t *testing.T) { // G1
	inCluster(t, 4, Config{}, func(c *cluster) {
		one := c.connect(&pb.Hello{})
		defer one.vanish()
		f := one.file("f")
		one.write(f)
		time.Sleep(time.Minute)
		chain := c.chainOf(f.Chunk)
		sole, suspect, empty := chain[0], chain[1], chain[2]
		empty.kill()
		empty.set(func() { clear(empty.replicas) })
		empty.start()
		sole.set(func() {
			sole.refuse = func(order *pb.NodeCommand) proto.Kind {
				r := sole.replicas[proto.ChunkID(f.Chunk.Chunk)]
				if order.GetSetVersion().GetVersion() > r.Version {
					r.Corrupt = true
					return proto.DataCorrupt
				}
				return proto.OK
			}
		})
		synctest.Wait()
		one.fail(f, f.Chunk.Version, suspect.id)
		l := one.locate(f)
		if proto.Version(l.Version) != proto.Version(f.Chunk.Version).Next().Next() {
			c.t.Errorf("version %d is of another age, as if bytes were lacking", l.Version)
		}
		if !slices.ContainsFunc(l.Chain, func(r *pb.Replica) bool { return r.Node == suspect.id }) {
			c.t.Errorf("location %s after\n%s", show(l), c.take())
		}
		c.onlyOn(one, []*pb.CreateReply{f}, 2)
	})
}

// Two members are away for a while, and what the third has is damaged, which nobody has noticed: it is not relied on.
func TestNobodyIsGivenUpForADamagedReplica(t *testing.T) { // G1
	testsize.Long(t)
	testsize.Exhaustive(t)
	inCluster(t, 5, Config{}, func(c *cluster) {
		one := c.connect(&pb.Hello{})
		defer one.vanish()
		f := one.file("f")
		one.write(f)
		time.Sleep(time.Minute)
		chain := c.chainOf(f.Chunk)
		id := proto.ChunkID(f.Chunk.Chunk)
		chain[0].set(func() {
			chain[0].refuse = func(order *pb.NodeCommand) proto.Kind {
				if order.GetSetVersion().GetVerify() {
					chain[0].replicas[id].Corrupt = true
					return proto.DataCorrupt
				}
				return proto.OK
			}
		})
		for _, spare := range c.nodes[3:] {
			spare.set(func() {
				spare.refuse = func(order *pb.NodeCommand) proto.Kind {
					if from := order.GetCopy().GetSources(); len(from) == 1 && from[0].Node == chain[0].id {
						chain[0].hold(&pb.ReplicaState{Chunk: uint64(id), Version: chain[0].has(uint64(id)), Corrupt: true}, true)
						return proto.DataCorrupt
					}
					return proto.OK
				}
			})
		}
		chain[1].kill()
		chain[2].kill()
		time.Sleep(time.Hour)
		chain[1].start()
		chain[2].start()
		time.Sleep(time.Minute)
		c.onlyOn(one, []*pb.CreateReply{f}, 3)
		if c.status().Chunks.Missing != 0 {
			c.t.Errorf("the chunk is missing after\n%s", c.take())
		}
	})
}

// One member is away for a while, and both others are damaged in the same block, which nobody has noticed. The first one
// is given up, but its older replica has the block: with it another is put right.
func TestWhatOnlyAnOlderReplicaHasIsFetched(t *testing.T) { // G1
	testsize.Long(t)
	testsize.Exhaustive(t)
	inCluster(t, 5, Config{}, func(c *cluster) {
		one := c.connect(&pb.Hello{})
		defer one.vanish()
		f := one.file("f")
		one.write(f)
		time.Sleep(time.Minute)
		chain := c.chainOf(f.Chunk)
		id := f.Chunk.Chunk
		for _, n := range c.nodes {
			if slices.Contains(chain, n) {
				continue
			}
			n.set(func() {
				n.refuse = func(order *pb.NodeCommand) proto.Kind {
					if order.GetCopy() == nil {
						return proto.OK
					}
					for _, rotten := range chain[1:] { // whoever copies from them finds out
						rotten.hold(&pb.ReplicaState{Chunk: id, Version: rotten.has(id), Corrupt: true}, true)
					}
					return proto.DataCorrupt
				}
			})
		}
		chain[0].kill()
		time.Sleep(time.Hour)
		if c.status().Chunks.Missing != 1 {
			c.t.Fatalf("the damage was not found:\n%s", c.take())
		}
		for _, n := range c.nodes {
			n.set(func() {
				n.mends, n.refuse = true, func(order *pb.NodeCommand) proto.Kind {
					if order.GetMend() != nil && !slices.ContainsFunc(order.GetMend().Holders, func(h *pb.MendChunk_Holder) bool { return h.Replica.Node == chain[0].id }) {
						return proto.DataCorrupt
					}
					return proto.OK
				}
			})
		}
		chain[0].start()
		time.Sleep(2 * time.Minute)
		c.onlyOn(one, []*pb.CreateReply{f}, 3)
		if c.status().Chunks.Missing != 0 {
			c.t.Errorf("the chunk is missing after\n%s", c.take())
		}
	})
}

// After a power cut, the chunkserver with a damaged replica may return before those with intact ones.
func TestFailedBlockRepairIsNoEventWhileAReplicaIsAwaited(t *testing.T) {
	inCluster(t, 3, Config{}, func(c *cluster) {
		one := c.connect(&pb.Hello{})
		defer one.vanish()
		f := one.file("f")
		one.write(f)
		time.Sleep(time.Minute)
		chain, id := c.chainOf(f.Chunk), f.Chunk.Chunk
		var attempted atomic.Bool
		chain[0].set(func() {
			chain[0].refuse = func(order *pb.NodeCommand) proto.Kind {
				if order.GetMend() != nil {
					attempted.Store(true)
				}
				return proto.OK
			}
		})
		chain[1].kill()
		chain[2].kill()
		chain[0].hold(&pb.ReplicaState{Chunk: id, Version: chain[0].has(id), Corrupt: true}, true)
		time.Sleep(15 * time.Second) // they are dead after 10 s, and given up after 20
		const warning = "keeps a damaged replica"
		if n := countEvents(c.master, warning); !attempted.Load() || n > 0 {
			c.t.Errorf("while two replicas are awaited: %d warnings; repair attempted: %v", n, attempted.Load())
		}
		time.Sleep(15 * time.Minute)
		if countEvents(c.master, warning) == 0 {
			c.t.Error("no warning after the other replicas were given up")
		}
	})
}
