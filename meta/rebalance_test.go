package meta

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Rebalancing moves chunks to where there is room until shares are about equal, ends by
// itself, and loses no redundancy; a restart of the master takes it up again.
func TestRebalance(t *testing.T) {
	inCluster(t, 3, Config{RepairStreams: 2}, func(c *cluster) {
		one := c.connect(&pb.Hello{})
		one.size = proto.DefaultChunkSize
		for _, n := range c.nodes {
			n.set(func() { n.size = 100 * proto.DefaultChunkSize })
		}
		one.files(60)
		for range 2 {
			n := c.addNode()
			n.set(func() { n.size = 100 * proto.DefaultChunkSize })
			n.restart()
		}
		time.Sleep(time.Minute)
		for _, n := range c.nodes {
			n.set(func() { n.copying = 100 * time.Millisecond })
		}
		must[*pb.OperateReply](c.t)(c.operate(&pb.OperateRequest{Move: pb.Move_MOVE_REBALANCE, On: true}))
		c.settled(func() bool { return c.replicasOn(c.nodes[3]) > 0 }, c.redundant)
		one.vanish()
		synctest.Wait()
		c.disk = c.disk.CrashClone(1)
		c.halt()
		c.start()
		time.Sleep(10 * time.Second) // the master is back before them
		for _, n := range c.nodes {
			n.start()
		}
		if !c.status().Rebalancing {
			t.Fatal("it has ended with all the work before it")
		}
		c.evensOut()
	})
}

// evensOut waits for the end of rebalancing: 36 replicas are the mean then.
func (c *cluster) evensOut() {
	c.t.Helper()
	c.settled(func() bool { return !c.status().Rebalancing }, c.redundant)
	time.Sleep(time.Minute)
	for _, n := range c.nodes {
		if held := c.replicasOn(n); held < 30 || held > 42 {
			c.t.Errorf("chunkserver %d holds %d replicas", n.id, held)
		}
	}
}

func TestRebalanceIsCancelled(t *testing.T) {
	inCluster(t, 3, Config{RepairStreams: 1}, func(c *cluster) {
		one := c.connect(&pb.Hello{})
		defer one.vanish()
		one.size = proto.DefaultChunkSize
		for _, n := range c.nodes {
			n.set(func() { n.size, n.copying = 100*proto.DefaultChunkSize, time.Second })
		}
		one.files(60)
		c.addNode()
		time.Sleep(time.Minute)
		must[*pb.OperateReply](c.t)(c.operate(&pb.OperateRequest{Move: pb.Move_MOVE_REBALANCE, On: true}))
		time.Sleep(5 * time.Second)
		must[*pb.OperateReply](c.t)(c.operate(&pb.OperateRequest{Move: pb.Move_MOVE_REBALANCE}))
		time.Sleep(5 * time.Second)
		moved := c.replicasOn(c.nodes[3])
		time.Sleep(time.Minute)
		if c.replicasOn(c.nodes[3]) != moved || moved == 0 || c.status().Rebalancing {
			t.Errorf("it went on from %d to %d", moved, c.replicasOn(c.nodes[3]))
		}
	})
}

// uneven makes chunkservers of a hundred chunks' room, of which three have n chunks each that were
// written just now, and another two nothing. It gives the files.
func (c *cluster) uneven(one *client, n int) (files []*pb.CreateReply) {
	c.t.Helper()
	one.size = proto.DefaultChunkSize
	for _, n := range c.nodes {
		n.set(func() { n.size = 100 * proto.DefaultChunkSize })
	}
	files = one.files(n)
	for range 2 {
		n := c.addNode()
		n.set(func() { n.size = 100 * proto.DefaultChunkSize })
		n.restart()
	}
	for _, n := range c.nodes {
		n.restart() // it tells how full it is
	}
	return files
}

// What was written a moment ago is waited for.
func TestRebalanceWaitsForWhatIsNew(t *testing.T) {
	inCluster(t, 3, Config{}, func(c *cluster) {
		one := c.connect(&pb.Hello{})
		defer one.vanish()
		c.uneven(one, 60)
		must[*pb.OperateReply](c.t)(c.operate(&pb.OperateRequest{Move: pb.Move_MOVE_REBALANCE, On: true}))
		c.evensOut()
	})
}

// All of a batch is moved, not only what could begin at once.
func TestRebalanceGoesOnWithItsBatch(t *testing.T) {
	inCluster(t, 3, Config{RepairStreams: 1}, func(c *cluster) {
		one := c.connect(&pb.Hello{})
		defer one.vanish()
		c.uneven(one, 60)
		time.Sleep(time.Minute)
		for _, n := range c.nodes {
			n.set(func() { n.copying = 5 * time.Second })
		}
		must[*pb.OperateReply](c.t)(c.operate(&pb.OperateRequest{Move: pb.Move_MOVE_REBALANCE, On: true}))
		c.settled(func() bool { return c.status().Repair.Repaired > 0 }, c.redundant)
		time.Sleep(2 * time.Second) // there was a look since then
		if r := c.status().Repair; r.Active == 0 || r.Waiting == 0 {
			t.Errorf("after the first chunks: %v", r)
		}
	})
}

// A file that is written to without end, or chunkservers that take nothing, do not keep it from
// ending.
func TestRebalanceEndsWhereNothingCanBeMoved(t *testing.T) {
	testsize.Exhaustive(t)
	testsize.Long(t)
	for _, why := range []string{"written to", "refused"} {
		t.Run(why, func(t *testing.T) {
			inCluster(t, 3, Config{}, func(c *cluster) {
				one := c.connect(&pb.Hello{})
				defer one.vanish()
				files := c.uneven(one, 20)
				look := func() {
					for _, f := range files {
						one.write(f)
					}
				}
				if why == "refused" {
					look = func() {}
					for _, n := range c.nodes[3:] {
						n.set(func() { n.refuse = func(*pb.NodeCommand) proto.Kind { return proto.IO } })
					}
				}
				must[*pb.OperateReply](c.t)(c.operate(&pb.OperateRequest{Move: pb.Move_MOVE_REBALANCE, On: true}))
				c.settled(func() bool { return !c.status().Rebalancing }, look)
			})
		})
	}
}
