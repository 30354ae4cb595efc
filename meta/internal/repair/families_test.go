package repair

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/meta/internal/nodetest"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store/storetest"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func setUse(c *nodetest.Cluster, reflinks pb.DiskStatus_Reflinks, used uint64, nodes ...proto.NodeID) {
	for _, node := range nodes {
		c.SetDisks(node, &pb.DiskStatus{TotalBytes: 100 << 30, FreeBytes: 100<<30 - used, Reflinks: reflinks})
	}
}

// addFamily makes a file that is written after each of some snapshots. It returns its chunks.
func addFamily(t *testing.T, c *nodetest.Cluster, snapshots int, chain ...proto.NodeID) []proto.ChunkID {
	first := c.AddChunk(proto.DefaultChunkSize, chain...)
	ids := []proto.ChunkID{first.ID}
	for range snapshots {
		id := uuid.New()
		taken := storetest.Apply(t, c.Store, &state.CreateSnapshot{Name: id.String(), UUID: id})
		storetest.Apply(t, c.Store, &state.ReadySnapshot{ID: taken.Snapshot})
		clone := storetest.Apply(t, c.Store, &state.AssignChunks{Inode: first.Inode, Chains: [][]proto.NodeID{chain}}).Chunks[0]
		for _, node := range chain {
			c.Put(node, clone.ID, &pb.ReplicaState{Version: uint64(clone.Version), Length: proto.DefaultChunkSize})
		}
		storetest.Apply(t, c.Store, &state.TakeClone{Clone: clone.ID})
		ids = append(ids, clone.ID)
	}
	return ids
}

// runWithRelatives starts a scheduler. fullCopies counts the copies that named no relative.
func runWithRelatives(t *testing.T, c *nodetest.Cluster) (fullCopies func() int) {
	s := newScheduler(c, never)
	s.cfg.Streams, s.queue.streams, c.Commands.Relatives = 4, 4, s.Relatives
	var mu sync.Mutex
	var full int
	c.Intercept(func(node proto.NodeID, cmd *pb.NodeCommand) proto.Kind {
		if cmd.GetCopy() == nil || c.Nodes.Holds(node, c.Chunk(proto.ChunkID(cmd.GetCopy().Chunk))).Version != 0 { // a resync
			return proto.OK
		}
		for _, id := range cmd.GetCopy().Relatives {
			if !slices.Contains(c.Chunk(proto.ChunkID(id)).Chain, node) {
				t.Errorf("chunkserver %d does not have the relative %d", node, id)
			}
		}
		time.Sleep(100 * time.Millisecond)
		mu.Lock()
		defer mu.Unlock()
		if len(cmd.GetCopy().Relatives) == 0 {
			full++
		}
		return proto.OK
	})
	c.Tasks.Go(s.Run)
	return func() int {
		mu.Lock()
		defer mu.Unlock()
		return full
	}
}

// chainOf returns the chunkservers of a family, which must be the same for all its chunks.
func chainOf(t *testing.T, c *nodetest.Cluster, family []proto.ChunkID) []proto.NodeID {
	t.Helper()
	sorted := func(id proto.ChunkID) []proto.NodeID { return slices.Sorted(slices.Values(c.Chunk(id).Chain)) }
	for _, id := range family {
		if !slices.Equal(sorted(id), sorted(family[0])) || c.Nodes.Good(c.Chunk(id)) != 3 {
			t.Fatalf("chunk %v is on %v, and its relative on %v", id, sorted(id), sorted(family[0]))
		}
	}
	return sorted(family[0])
}

func TestRelativesAreCopiedTogether(t *testing.T) {
	for name, remove := range map[string]func(*testing.T, *nodetest.Cluster){
		"repair": func(_ *testing.T, c *nodetest.Cluster) { c.Kill(3) },
		"decommission": func(_ *testing.T, c *nodetest.Cluster) {
			c.Nodes.Operate(state.NodeInfo{ID: 3, Decommissioned: true})
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := nodetest.New(t, 8)
				setUse(c, pb.DiskStatus_REFLINKS_YES, 0, 1, 2, 3, 4, 5, 6, 7, 8)
				families := [][]proto.ChunkID{addFamily(t, c, 12, 1, 2, 3), addFamily(t, c, 5, 1, 2, 3), addFamily(t, c, 1, 1, 2, 3)}
				time.Sleep(time.Minute)
				fullCopies := runWithRelatives(t, c)
				remove(t, c)
				time.Sleep(time.Minute)
				targets := map[proto.NodeID]bool{}
				for _, family := range families {
					targets[chainOf(t, c, family)[2]] = true
				}
				if targets[3] || len(targets) < 2 || fullCopies() != len(families) {
					t.Errorf("%d full copies of %d families, on %v", fullCopies(), len(families), targets)
				}
			})
		})
	}
}

// The disks report the same use throughout, so the master's estimate of a move is always wrong.
func TestRebalancingMovesWholeFamilies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 6)
		setUse(c, pb.DiskStatus_REFLINKS_YES, 50<<30, 1)
		setUse(c, pb.DiskStatus_REFLINKS_YES, 20<<30, 2, 3)
		setUse(c, pb.DiskStatus_REFLINKS_YES, 1<<30, 4, 5)
		setUse(c, pb.DiskStatus_REFLINKS_NO, 0, 6)
		var families [][]proto.ChunkID
		for range 4 {
			families = append(families, addFamily(t, c, 6, 1, 2, 3))
		}
		time.Sleep(time.Minute)
		fullCopies := runWithRelatives(t, c)
		storetest.Apply(t, c.Store, &state.Operate{Move: state.Rebalance, On: true})
		time.Sleep(5 * time.Minute)
		moved := 0
		for _, family := range families {
			chain := chainOf(t, c, family)
			if slices.Contains(chain, 1) || slices.Contains(chain, 6) {
				t.Errorf("a family is on %v", chain)
			}
			moved += len(slices.DeleteFunc(chain, func(node proto.NodeID) bool { return node < 4 }))
		}
		var on bool
		if c.Store.Read(func(st *state.State) { on = st.Rebalancing() }); on || fullCopies() != moved {
			t.Errorf("%d full copies for %d moves; still rebalancing: %v", fullCopies(), moved, on)
		}
	})
}

func TestRelativesAreEncodedOnlyIfThatSavesSpace(t *testing.T) {
	for _, test := range []struct {
		reflinks  pb.DiskStatus_Reflinks
		snapshots int
		encoded   bool
	}{{pb.DiskStatus_REFLINKS_YES, 1, true}, {pb.DiskStatus_REFLINKS_YES, 2, false}, {pb.DiskStatus_REFLINKS_NO, 2, true}} {
		t.Run(fmt.Sprint(test), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := nodetest.New(t, 6)
				setUse(c, test.reflinks, 0, 1, 2, 3, 4, 5, 6)
				p := proto.Policy{Data: 4, Parity: 2, After: time.Second}.WithDefaults()
				storetest.Apply(t, c.Store, &state.SetPolicy{Inode: proto.RootInode, Policy: p})
				family := addFamily(t, c, test.snapshots, 1, 2, 3)
				var asked sync.Map
				c.Intercept(func(_ proto.NodeID, cmd *pb.NodeCommand) proto.Kind {
					if cmd.GetEncode() == nil {
						return proto.OK
					}
					asked.Store(proto.ChunkID(cmd.GetEncode().Chunk), nil)
					return proto.Busy
				})
				s := newScheduler(c, never)
				c.Tasks.Go(s.Run)
				time.Sleep(time.Minute)
				for _, id := range family[:test.snapshots] {
					if _, ok := asked.Load(id); ok != test.encoded {
						t.Errorf("chunk %v was to be encoded: %v", id, ok)
					}
				}
				if census, _ := s.Census(t.Context()); census.Converting > 0 != test.encoded {
					t.Errorf("%d chunks count as converting", census.Converting)
				}
			})
		})
	}
}
