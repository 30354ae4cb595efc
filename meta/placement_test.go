package meta

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// addHosts starts a chunkserver with space for 40 chunks for each letter, which names its host.
func (c *cluster) addHosts(hosts string) {
	for _, host := range hosts {
		n := c.newNode()
		n.address = fmt.Sprintf("%c:%d", host, 9421+len(c.nodes))
		n.size, n.copying = 40*proto.DefaultChunkSize, 300*time.Millisecond
		c.mu.Lock() // copies may be under way
		c.nodes = append(c.nodes, n)
		c.mu.Unlock()
		n.start()
		synctest.Wait()
	}
}

// onHosts runs a test with a client that writes full chunks.
func onHosts(t *testing.T, hosts string, test func(*cluster, *client)) {
	t.Helper()
	inCluster(t, 0, Config{RepairStreams: 1}, func(c *cluster) {
		c.addHosts(hosts)
		one := c.connect(&pb.Hello{})
		defer one.vanish()
		one.size = proto.DefaultChunkSize
		test(c, one)
	})
}

// wantHosts fails unless every chunk has replicas on so many hosts. It looks at what the members
// hold and does not use the master's predicate.
func (c *cluster) wantHosts(want int) {
	c.t.Helper()
	c.master.store.EachChunk(c.t.Context(), func(_ *state.State, chunk state.Chunk) bool {
		hosts := map[byte]bool{}
		for _, id := range chunk.Chain {
			if n := c.node(uint32(id)); n.has(uint64(chunk.ID)) != 0 {
				hosts[n.address[0]] = true
			}
		}
		if len(hosts) < want {
			c.t.Fatalf("chunk %v with chain %v is on %d hosts, want %d", chunk.ID, chunk.Chain, len(hosts), want)
		}
		return true
	})
}

// wantWellPlaced also requires that no surplus is left and that status and fsck are content.
func (c *cluster) wantWellPlaced(hosts int) {
	c.t.Helper()
	c.wantHosts(hosts)
	c.master.store.EachChunk(c.t.Context(), func(_ *state.State, chunk state.Chunk) bool {
		if good := c.master.term.nodes.Good(chunk); good != 3 {
			c.t.Errorf("chunk %v with chain %v has %d good replicas", chunk.ID, chunk.Chain, good)
		}
		return true
	})
	if lines, _ := c.fsck(false); len(lines) > 0 || c.status().Chunks.Misplaced > 0 {
		c.t.Errorf("status %v, fsck %q", c.status().Chunks, lines)
	}
}

func (c *cluster) startMove(move pb.Move, node uint32) {
	c.t.Helper()
	must[*pb.OperateReply](c.t)(c.operate(&pb.OperateRequest{Move: move, Node: node, On: true, Seconds: 40}))
}

// While three hosts can take replicas, no sequence of operations leaves a chunk on fewer at any
// moment. After the outage of a host every chunk returns to three.
func TestPlacementProperty(t *testing.T) {
	testsize.Long(t)
	testsize.Exhaustive(t)
	for seed := range uint64(12) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			onHosts(t, "abc"+"aab"[:random.IntN(4)], func(c *cluster, one *client) {
				one.files(16)
				one.vanish()
				time.Sleep(time.Minute) // its session ends
				watch := func(seconds, hosts int) {
					for range 2 * seconds {
						time.Sleep(time.Second / 2)
						synctest.Wait()
						c.wantHosts(hosts)
					}
				}
				for range 6 {
					n := c.nodes[random.IntN(len(c.nodes))]
					switch host := n.address[:1]; random.IntN(6) {
					case 0, 1:
						c.addHosts(strings.Repeat(string("abcd"[random.IntN(4)]), 1+random.IntN(3)))
						c.startMove(pb.Move_MOVE_REBALANCE, 0)
					case 2:
						c.addHosts(host)
						c.startMove(pb.Move_MOVE_DECOMMISSION, n.id)
					case 3:
						c.master.Close() // or it would see the chunkservers die one by one, and react
						c.crash(seed)
					case 4:
						c.addHosts(host)
						n.kill()
						watch(30, 2) // the new member is in the chain before it has its copy
						c.wantHosts(3)
						n.start()
					case 5:
						c.hostOutage(host, func() { watch(30, 2) })
						watch(60, 2)
					}
					watch(1+random.IntN(25), 3)
				}
				c.settled(func() bool { return !c.status().Rebalancing }, func() { watch(1, 3) })
				watch(45, 3)
				c.wantWellPlaced(3)
			})
		})
	}
}

func (c *cluster) hostOutage(host string, during func()) {
	for _, n := range c.nodes {
		if n.address[:1] == host {
			n.kill()
			defer n.restart()
		}
	}
	during()
}

func TestRebalanceKeepsHostsDistinct(t *testing.T) {
	testsize.Long(t)
	testsize.Exhaustive(t)
	// With a second chunkserver on host b, the fullest ones cannot give up anything.
	for _, added := range []string{"ddd", "b"} {
		onHosts(t, "abc", func(c *cluster, one *client) {
			one.files(28)
			c.addHosts(added)
			time.Sleep(15 * time.Second)
			c.startMove(pb.Move_MOVE_REBALANCE, 0)
			c.settled(func() bool { return !c.status().Rebalancing }, func() { c.wantHosts(3) })
			for _, n := range c.nodes[3:] {
				if held := c.replicasOn(n); held < 6 {
					c.t.Errorf("%s received only %d replicas", n.address, held)
				}
			}
		})
	}
}

func TestMisplacedChunksAreReportedAndMoved(t *testing.T) {
	onHosts(t, "aabc", func(c *cluster, one *client) {
		c.hostOutage("c", func() {
			one.files(5)
			time.Sleep(time.Minute)
			lines, summary := c.fsck(false)
			if c.status().Chunks.Misplaced != 5 || summary.Misplaced != 5 || !strings.Contains(lines[0], "a:9422") {
				c.t.Errorf("status %v, fsck %q", c.status().Chunks, lines)
			}
		})
		time.Sleep(time.Minute)
		c.wantWellPlaced(3)
	})
}

func TestChunksSpreadAsHostsJoin(t *testing.T) {
	onHosts(t, "aaaa", func(c *cluster, one *client) {
		one.files(5)
		for i, host := range []string{"", "bb", "c"} {
			c.addHosts(host)
			time.Sleep(time.Minute)
			c.wantWellPlaced(i + 1)
			if moved := c.status().Repair.Repaired; moved != uint64(5*i) {
				c.t.Errorf("%d moves with %d hosts", moved, i+1)
			}
		}
	})
}

func TestHotMisplacedChunkMoves(t *testing.T) {
	onHosts(t, "aaa", func(c *cluster, one *client) {
		f := one.files(1)[0]
		for i, host := range []string{"b", "c"} { // at the first version, then with a copy ahead
			c.addHosts(host)
			for range 40 {
				one.commitFirst(f)
				time.Sleep(time.Second)
			}
			c.wantHosts(i + 2)
		}
	})
}

// writeClones shares a file's chunk before each write, as frequent snapshots do. No chunk lasts
// until repair would move it.
func (one *client) writeClones(f *pb.CreateReply, writes int) {
	one.c.t.Helper()
	for range writes {
		must[*pb.CopyRangeReply](one.c.t)(one.copyRange(f, one.file(fmt.Sprint("copy", one.sequence))))
		f.Chunk = must[[]*pb.ChunkLocation](one.c.t)(one.assign(f, 1))[0]
		one.commitFirst(f)
		time.Sleep(2 * time.Second)
	}
}

func TestHotChunkThatIsClonedOftenMoves(t *testing.T) {
	onHosts(t, "aaa", func(c *cluster, one *client) {
		f := one.files(1)[0]
		one.writeClones(f, 1)
		c.addHosts("bc")
		one.writeClones(f, 10)
		hosts := map[byte]bool{}
		for _, n := range c.chainOf(one.locate(f)) {
			hosts[n.address[0]] = n.has(f.Chunk.Chunk) != 0
		}
		if !hosts['a'] || !hosts['b'] || !hosts['c'] {
			c.t.Errorf("the chunk is at %s", show(one.locate(f)))
		}
	})
}

func TestFailingRelocationBacksOff(t *testing.T) {
	onHosts(t, "aab", func(c *cluster, one *client) {
		f := one.files(1)[0]
		c.addHosts("c")
		n := c.nodes[3]
		n.set(func() { n.refuse = func(*pb.NodeCommand) proto.Kind { return proto.IO } })
		time.Sleep(5 * time.Minute)
		if l := one.locate(f); l.Version > 15 || c.status().Chunks.Misplaced != 1 {
			c.t.Errorf("location %s, status %v", show(l), c.status().Chunks)
		}
		n.set(func() { n.refuse = nil })
		time.Sleep(2 * time.Minute)
		c.wantWellPlaced(3)
	})
}

func TestDecommissionWaitsForHostInMaintenance(t *testing.T) {
	onHosts(t, "abc", func(c *cluster, one *client) {
		one.files(5)
		c.addHosts("ad")
		c.startMove(pb.Move_MOVE_MAINTENANCE, 5)
		c.startMove(pb.Move_MOVE_DECOMMISSION, 3)
		c.settled(func() bool { return c.replicasOn(c.nodes[2]) == 0 }, func() { c.wantHosts(3) })
	})
}

func TestReplacedChainAvoidsTheSurvivorsHost(t *testing.T) {
	onHosts(t, "abc", func(c *cluster, one *client) {
		f := one.files(1)[0]
		c.addHosts("aad")
		c.nodes[1].kill()
		c.nodes[2].kill()
		must[*pb.ChunkLocation](c.t)(one.api().ReportChainFailure(c.t.Context(), &pb.ReportChainFailureRequest{
			Caller: one.asks(), Inode: f.Attr.Inode, Chunk: f.Chunk.Chunk, Version: f.Chunk.Version, Failed: []uint32{2, 3},
		}))
		c.wantHosts(2)
	})
}
