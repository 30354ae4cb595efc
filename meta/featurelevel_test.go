package meta

import (
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestFeatureLevelIsRaisedOnlyWhenAllPeersSupportIt(t *testing.T) {
	inCluster(t, 1, Config{InitialFeatureLevel: proto.FeatureLevel1}, func(c *cluster) {
		raise := func(level uint32, kind proto.Kind, mentions ...string) {
			c.t.Helper()
			_, err := c.master.Operate(c.t.Context(), &pb.OperateRequest{FeatureLevel: level})
			if proto.KindOf(err) != kind {
				c.t.Fatalf("raise to %d: %v, want %v", level, err, kind)
			}
			for _, text := range mentions {
				if !strings.Contains(err.Error(), text) {
					c.t.Errorf("%v: no mention of %q", err, text)
				}
			}
		}
		node, old := c.nodes[0], c.connect(&pb.Hello{Client: "old mount"})
		raise(1, proto.OK)
		raise(2, proto.Busy, node.address, "old mount")
		raise(99, proto.NotSupported)

		old.vanish()
		node.kill()
		c.nodes, c.cfg.InitialFeatureLevel = nil, 0
		c.crash(0)
		raise(2, proto.Busy, node.address, "old mount", "has not connected")
		time.Sleep(time.Minute)
		upgraded := node.registration()
		upgraded.Levels = proto.SupportedLevels().Wire()
		must[*pb.RegisterDataNodeReply](c.t)(c.master.RegisterDataNode(c.t.Context(), upgraded))
		raise(2, proto.OK)
		c.crash(0)
		raise(1, proto.Invalid, "at level 2")
	})
}

func TestPeersAreAdmittedByFeatureLevel(t *testing.T) {
	inCluster(t, 1, Config{}, func(c *cluster) {
		old := c.connect(&pb.Hello{})
		defer old.vanish()
		if s := c.status(); s.FeatureLevel != 17 || old.welcome.FeatureLevel != 17 {
			t.Errorf("a new cluster with a level 1 client: %v", s)
		}
		future := &pb.LevelRange{Min: 98, Max: 99}
		for _, levels := range []*pb.LevelRange{nil, {Min: 1, Max: 16}, future} {
			node := c.nodes[0].registration()
			node.Levels = levels
			_, err := pb.NewDataNodesClient(c.conn).RegisterDataNode(c.t.Context(), node)
			wantKind(t, err, proto.NotSupported)
		}
		mount := c.dial(&pb.Hello{Levels: future})
		defer mount.vanish()
		if event, ok := <-mount.events; ok {
			t.Errorf("a client that needs level 98 received %v", event)
		}
	})
}

func TestTruncationReportsOlderClients(t *testing.T) {
	inCluster(t, 3, Config{}, func(c *cluster) {
		one := c.connect(&pb.Hello{Levels: proto.SupportedLevels().Wire()})
		defer one.vanish()
		f := one.file("f")
		want := func(level uint32) {
			request := &pb.SetAttrRequest{Caller: one.changes(), Inode: f.Attr.Inode, Size: new(uint64(1))}
			if reply, err := one.api().SetAttr(c.t.Context(), request); reply.GetClientLevel() != level {
				t.Errorf("client level %d (%v), want %d", reply.GetClientLevel(), err, level)
			}
		}
		want(17)
		defer c.connect(&pb.Hello{}).vanish()
		want(1)
	})
}
