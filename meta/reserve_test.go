package meta

import (
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A disk of 20 chunks keeps 4 for writers, and a copy needs a little more than its data.
const (
	smallDisk  = 20 * proto.DefaultChunkSize
	mostCopied = 15 // replicas
)

// crowded gives four small chunkservers 12 replicas each, of 16 chunks.
func (c *cluster) crowded() {
	one := c.connect(&pb.Hello{})
	c.t.Cleanup(one.vanish)
	one.size = proto.DefaultChunkSize
	one.files(16)
	for _, n := range c.nodes {
		n.set(func() { n.size = smallDisk })
	}
	time.Sleep(time.Minute)
}

func (c *cluster) wantPaused(work string, nodes ...*fakeNode) {
	c.t.Helper()
	time.Sleep(3 * time.Minute)
	if r := c.status().Repair; r.Paused == 0 || r.Waiting > 0 || !strings.HasPrefix(r.PauseReason, work) || !strings.Contains(r.PauseReason, nodes[0].address) {
		c.t.Errorf("%s is not paused: %v", work, r)
	}
	for _, n := range nodes {
		if held := c.replicasOn(n); held != mostCopied {
			c.t.Errorf("chunkserver %d has %d replicas", n.id, held)
		}
	}
}

func (c *cluster) enlargeDisks() {
	for _, n := range c.nodes {
		n.set(func() { n.size = 10 * smallDisk })
	}
}

func TestRepairLeavesTheReserve(t *testing.T) {
	for name, lose := range map[string]func(*cluster, *fakeNode){
		"repair":     func(_ *cluster, n *fakeNode) { n.kill() },
		"relocation": func(c *cluster, n *fakeNode) { c.decommission(n) },
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 4, Config{}, func(c *cluster) {
				c.crowded()
				lose(c, c.nodes[3])
				c.wantPaused(name, c.nodes[:3]...)
				c.enlargeDisks()
				c.settled(func() bool { s := c.status(); return s.Repair.Paused+s.Chunks.UnderReplicated+s.Nodes[3].ToMove == 0 }, func() {})
			})
		})
	}
}

// A chunk's last copy is copied into the reserve, but only once.
func TestLastCopyMayUseTheReserve(t *testing.T) {
	inCluster(t, 3, Config{}, func(c *cluster) {
		one := c.connect(&pb.Hello{})
		defer one.vanish()
		one.size = proto.DefaultChunkSize
		one.files(1)
		for range 2 {
			n := c.addNode()
			n.set(func() { n.free = 2 * proto.DefaultChunkSize })
		}
		time.Sleep(time.Minute)
		c.nodes[0].kill()
		c.nodes[1].kill()
		time.Sleep(3 * time.Minute)
		if copies, r := c.replicasOn(c.nodes[3])+c.replicasOn(c.nodes[4]), c.status().Repair; copies != 1 || r.Paused != 1 {
			t.Errorf("%d copies were made: %v", copies, r)
		}
	})
}

// An older replica is brought up to date within the reserve, unless much of it is missing.
func TestOlderReplicaNeedsOnlyWhatItLacks(t *testing.T) {
	for length, wantPaused := range map[uint64]uint64{proto.DefaultChunkSize: 0, 100: 1} {
		inArchive(t, 3, Config{}, func(a archive) {
			f := a.written("f", threeReplicas)
			a.close(f)
			a.nodes[2].kill()
			time.Sleep(time.Minute)
			c := a.chunk(f)
			if _, err := a.master.store.Propose(&state.SetChain{Chunk: c.ID, From: c.Version, To: c.Version.Next(), Chain: []proto.NodeID{1, 2}}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Minute)
			n := a.nodes[2]
			n.set(func() { n.free, n.replicas[proto.ChunkID(f.Chunk.Chunk)].Length = 2*proto.DefaultChunkSize, length })
			n.start()
			time.Sleep(3 * time.Minute)
			if s := a.status(); s.Repair.Paused != wantPaused || s.Chunks.UnderReplicated != wantPaused {
				t.Errorf("with %d bytes there: %v, %v", length, s.Repair, s.Chunks)
			}
		})
	}
}

func TestCodingLeavesTheReserve(t *testing.T) {
	inArchive(t, 8, Config{}, func(a archive) {
		setFree := func(bytes uint64) {
			for _, n := range a.nodes {
				n.set(func() { n.free = bytes })
			}
			time.Sleep(10 * time.Second)
		}
		wantPaused := func(f *pb.CreateReply, work string, stored int) {
			t.Helper()
			time.Sleep(3 * time.Minute)
			r, c := a.status().Repair, a.chunk(f)
			good := len(c.Chain)
			for i := 0; c.Coded() && i < len(c.Coding.Shards); i++ {
				if n, _ := a.holder(f, i); n.cancel != nil {
					good++
				}
			}
			if r.Paused != 1 || !strings.HasPrefix(r.PauseReason, work) || good != stored {
				t.Errorf("%s with %d good copies: %v", work, good, r)
			}
		}
		const little = 10 * proto.DefaultChunkSize
		setFree(little)
		f := a.written("f", fourPlusTwo)
		a.close(f)
		wantPaused(f, "conversion", 3)
		setFree(fakeDisk)
		a.await(f, "4+2")

		setFree(little)
		a.stamp(f.Attr.Inode, threeReplicas)
		wantPaused(f, "conversion", 6)
		a.stamp(f.Attr.Inode, fourPlusTwo)
		for shard := range 2 { // after the second loss, one shard is rebuilt
			n, _ := a.holder(f, shard)
			n.kill()
			wantPaused(f, "repair", 5)
		}
	})
}

func TestRebalanceLeavesTheReserve(t *testing.T) {
	inCluster(t, 3, Config{}, func(c *cluster) {
		one := c.connect(&pb.Hello{})
		defer one.vanish()
		one.size = proto.DefaultChunkSize
		one.files(98)
		for _, n := range c.nodes {
			n.set(func() { n.size = 5 * smallDisk })
		}
		added := c.addNode()
		added.set(func() { added.size = smallDisk })
		time.Sleep(time.Minute)
		c.startMove(pb.Move_MOVE_REBALANCE, 0)
		time.Sleep(10 * time.Minute)
		c.wantPaused("rebalancing", added)
		c.enlargeDisks()
		c.settled(func() bool { return !c.status().Rebalancing }, func() {})
	})
}

// Small chunkservers neither skew the goal nor are overfilled on the way to it.
func TestRebalanceWeighsServersBySize(t *testing.T) {
	inCluster(t, 3, Config{}, func(c *cluster) {
		one := c.connect(&pb.Hello{})
		defer one.vanish()
		one.size = proto.DefaultChunkSize
		one.files(100)
		for _, n := range c.nodes {
			n.set(func() { n.size = 10 * smallDisk })
		}
		for range 3 {
			n := c.addNode()
			n.set(func() { n.size = smallDisk })
		}
		time.Sleep(time.Minute)
		c.startMove(pb.Move_MOVE_REBALANCE, 0)
		most := 0
		c.settled(func() bool { return !c.status().Rebalancing }, func() {
			for _, n := range c.nodes[3:] {
				most = max(most, c.replicasOn(n))
			}
		})
		for _, n := range c.nodes[3:] { // 45% of all space is used
			if held := c.replicasOn(n); held < 8 || most > 10 {
				t.Errorf("a small chunkserver has %d replicas, and one had %d", held, most)
			}
		}
	})
}
