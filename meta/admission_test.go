package meta

import (
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/peer"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// cloneAt is a chunkserver with a copy of n's directories, not started yet.
func (n *fakeNode) cloneAt(address string) *fakeNode {
	clone := n.c.newNode()
	clone.instance, clone.cluster, clone.id, clone.epoch = n.instance, n.cluster, n.id, n.epoch
	clone.incarnation, clone.starts, clone.address = n.incarnation, 100, address
	return clone
}

func (n *fakeNode) inService() bool {
	nodes, id := n.c.master.term.nodes, proto.NodeID(n.id)
	return nodes.Known(id, n.incarnation) && nodes.Connected(id) && nodes.Address(id) == n.address
}

func TestCloneNeverOustsTheOriginal(t *testing.T) {
	for _, address := range []string{"127.0.0.1:1", "127.0.0.1:9421"} { // its own, and the original's
		inCluster(t, 1, Config{}, func(c *cluster) {
			original := c.nodes[0]
			clone := original.cloneAt(address)
			clone.start()
			defer clone.kill()
			for range 2 {
				time.Sleep(time.Minute + time.Second/2)
				refused := c.status().Refused
				if !original.inService() || len(refused) != 1 || !strings.Contains(refused[0].Reason, "copied from the other") {
					c.t.Fatalf("original in service: %v; refused: %v", original.inService(), refused)
				}
				original.kill()
				time.Sleep(time.Minute)
				original.start()
			}
		})
	}
}

func TestCloneThatReachesARestartedMasterFirstWaits(t *testing.T) {
	inCluster(t, 1, Config{}, func(c *cluster) {
		original := c.nodes[0]
		original.kill()
		c.nodes = []*fakeNode{original.cloneAt("127.0.0.1:1")}
		c.crash(1)
		time.Sleep(2500 * time.Millisecond)
		original.start()
		defer original.kill()
		time.Sleep(time.Minute)
		if status := c.status(); !original.inService() || len(status.Refused) != 1 {
			c.t.Errorf("nodes %v, refused %v", status.Nodes, status.Refused)
		}
	})
}

func TestChunkserversMoveAndSwapAddresses(t *testing.T) {
	inCluster(t, 3, Config{}, func(c *cluster) {
		for i, address := range []string{c.nodes[1].address, c.nodes[0].address, "127.0.0.1:1"} {
			c.nodes[i].kill()
			c.nodes[i].mu.Lock()
			c.nodes[i].address = address
			c.nodes[i].mu.Unlock()
		}
		for _, n := range c.nodes {
			n.start()
		}
		time.Sleep(c.master.cfg.DeadAfter + 2*time.Second)
		c.take()
		for _, n := range c.nodes {
			if !n.inService() {
				c.t.Errorf("chunkserver %d is not at %s: %v", n.id, n.address, c.status().Refused)
			}
		}
	})
}

func TestUnusableAdvertisedAddressIsRefused(t *testing.T) {
	inCluster(t, 1, Config{}, func(c *cluster) {
		const own, other = "192.0.2.1", "192.0.2.2"
		for _, try := range []struct {
			from, address string
			want          proto.Kind
		}{
			{other, "127.0.1.1:1", proto.Invalid}, {other, "[::1]:1", proto.Invalid}, {other, "LocalHost:1", proto.Invalid},
			{other, "0.0.0.0:1", proto.Invalid}, {other, ":1", proto.Invalid}, {own, c.nodes[0].address, proto.Invalid},
			{other, other + ":1", proto.OK}, {other, "name:1", proto.OK}, {own, "127.0.0.1:1", proto.OK},
		} {
			n := c.newNode()
			c.nodes = append(c.nodes, n)
			n.address, n.incarnation = try.address, uint64(proto.Incarnation(0).Next(0))
			ctx := peer.NewContext(c.t.Context(), &peer.Peer{
				Addr: &net.TCPAddr{IP: net.ParseIP(try.from)}, LocalAddr: &net.TCPAddr{IP: net.ParseIP(own)},
			})
			if _, err := c.master.RegisterDataNode(ctx, n.registration()); proto.KindOf(err) != try.want {
				c.t.Errorf("%s from %s: %v", try.address, try.from, err)
			}
		}
	})
}

func TestAdvancedIncarnationExposesASnapshot(t *testing.T) {
	inCluster(t, 1, Config{}, func(c *cluster) {
		n := c.nodes[0]
		n.kill()
		stream, err := pb.NewDataNodesClient(c.conn).Heartbeat(c.t.Context())
		beat := n.beat()
		beat.SavedIncarnation = uint64(proto.Incarnation(n.incarnation).Next(1))
		if err != nil || stream.Send(beat) != nil {
			c.t.Fatal("no heartbeat:", err)
		}
		time.Sleep(time.Second)
		c.nodes = nil
		c.crash(1)
		n.incarnation = uint64(proto.Incarnation(n.incarnation).Next(2))
		if reply, err := c.master.RegisterDataNode(c.t.Context(), n.registration()); reply.GetNewest() != beat.SavedIncarnation {
			c.t.Errorf("the snapshot is answered with %v, %v", reply, err)
		}
	})
}
