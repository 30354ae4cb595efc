package meta

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/wal"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// lastRelease is the range that the programs of 0.5.0 state.
var lastRelease = proto.LevelRange{Min: 1, Max: proto.OldestLevel}

func TestFeatureLevelIsRaisedOnlyWhenAllPeersSupportIt(t *testing.T) {
	inCluster(t, 1, Config{InitialFeatureLevel: proto.OldestLevel}, func(c *cluster) {
		raise := func(level uint32, kind proto.Kind, mentions ...string) {
			c.t.Helper()
			_, err := invoke[pb.OperateReply](c.t.Context(), c.master, pb.Master_Operate_FullMethodName, &pb.OperateRequest{FeatureLevel: level})
			if proto.KindOf(err) != kind {
				c.t.Fatalf("raise to %d: %v, want %v", level, err, kind)
			}
			for _, text := range mentions {
				if !strings.Contains(err.Error(), text) {
					c.t.Errorf("%v: no mention of %q", err, text)
				}
			}
		}
		node, old := c.nodes[0], c.connect(&pb.Hello{Client: "old mount", Levels: lastRelease.Wire()})
		node.kill()
		node.levels = lastRelease
		node.restart()
		raise(16, proto.OK)
		raise(17, proto.Busy, node.address, "old mount")
		raise(99, proto.NotSupported)

		old.vanish()
		node.kill()
		c.nodes, c.cfg.InitialFeatureLevel = nil, 0
		c.crash(0)
		raise(17, proto.Busy, node.address, "old mount", "has not connected")
		time.Sleep(time.Minute)
		node.levels = proto.SupportedLevels()
		must[*pb.RegisterDataNodeReply](c.t)(c.master.RegisterDataNode(c.t.Context(), node.registration()))
		raise(17, proto.OK)
		c.crash(0)
		raise(16, proto.Invalid, "at level 17")
	})
}

func TestPeersAreAdmittedByFeatureLevel(t *testing.T) {
	const tooOld, tooNew = "older than release 0.5.0, so the cluster refuses it", "upgrade the cluster first"
	for _, test := range []struct {
		cluster             proto.FeatureLevel
		peer                proto.LevelRange
		chunkserver, client string // the refusals
	}{
		{16, proto.LevelRange{}, tooOld, tooOld},
		{16, proto.LevelRange{Min: 1, Max: 15}, tooOld, tooOld},
		{16, lastRelease, "", ""},
		{17, lastRelease, "whose replicas it cannot keep", ""},
		{17, proto.LevelRange{Min: 98, Max: 99}, tooNew, tooNew},
	} {
		inCluster(t, 0, Config{InitialFeatureLevel: test.cluster}, func(c *cluster) {
			check := func(err error, refusal string) {
				if refusal != "" {
					wantRefusal(c.t, proto.FromStatus(err), proto.NotSupported, refusal)
				} else if err != nil {
					c.t.Errorf("%v at level %d: %v", test.peer, test.cluster, err)
				}
			}
			node := c.newNode()
			node.levels, node.incarnation = test.peer, uint64(proto.Incarnation(0).Next(1))
			_, err := pb.NewDataNodesClient(c.conn).RegisterDataNode(c.t.Context(), node.registration())
			check(err, test.chunkserver)

			ctx, cancel := context.WithCancel(c.t.Context())
			defer cancel()
			stream := must[pb.Master_SessionClient](c.t)(pb.NewMasterClient(c.conn).Session(ctx))
			if err = stream.Send(&pb.SessionRequest{Request: &pb.SessionRequest_Hello{Hello: &pb.Hello{Levels: test.peer.Wire()}}}); err == nil {
				_, err = stream.Recv()
			}
			check(err, test.client)
		})
	}
}

// A client of 0.5.0 takes a missing level for 1, and then never frees the tail of a truncated file.
func TestTruncationStatesAClientLevel(t *testing.T) {
	inCluster(t, 3, Config{}, func(c *cluster) {
		one := c.connect(&pb.Hello{Levels: lastRelease.Wire()})
		defer one.vanish()
		request := &pb.SetAttrRequest{Inode: one.file("f").Attr.Inode, Caller: one.changes(), Size: new(uint64(1))}
		if reply, err := one.api().SetAttr(c.t.Context(), request); reply.GetClientLevel() != uint32(proto.OldestLevel) {
			t.Errorf("client level %d, error %v", reply.GetClientLevel(), err)
		}
	})
}

// restartOnOldState replaces the master's directory by one that an older release has left at a level,
// with further commands in its log.
func (c *cluster) restartOnOldState(level proto.FeatureLevel, commands ...state.Command) {
	old := c.replaceByOldState(level, commands...)
	if err := old.Close(); err != nil {
		c.t.Fatal(err)
	}
	c.start()
}

// replaceByOldState stops the master, and returns the open store of its new directory.
func (c *cluster) replaceByOldState(level proto.FeatureLevel, commands ...state.Command) *store.Store {
	c.stop()
	c.disk = disk.NewMem()
	old := must[*store.Store](c.t)(store.Open(wal.Options{FS: c.disk, Dir: c.cfg.Dir, Logger: slog.New(slog.DiscardHandler)}))
	for _, command := range append([]state.Command{
		&state.Init{Cluster: proto.ClusterID{1}, Seed: 1, ChunkSize: proto.DefaultChunkSize, Replicas: 3, MinReplicas: 2},
		&state.RaiseFeatureLevel{Level: level},
		&state.BeginEpoch{Epoch: proto.Epoch(0).Next(1)},
	}, commands...) {
		must[state.Result](c.t)(old.Propose(command))
	}
	return old
}

func TestOldStateIsRaisedOnAFullDisk(t *testing.T) {
	inCluster(t, 0, Config{}, func(c *cluster) {
		old := c.replaceByOldState(15)
		total, free, err := c.disk.Usage(c.cfg.Dir)
		wantKind(c.t, err, proto.OK)
		c.disk.SetCapacity(total - free)
		defer c.disk.SetCapacity(0)
		for err == nil {
			_, err = old.Propose(&state.SetXattr{Inode: proto.RootInode, Name: []byte("user.x"), Value: make([]byte, 1000)})
		}
		wantKind(c.t, err, proto.NoSpace)
		for range 20 { // essential records go on into the log's reserve
			must[state.Result](c.t)(old.Propose(&state.OpenSession{Client: strings.Repeat("x", 100)}))
		}
		_ = old.Close() // it has no room for a checkpoint
		c.start()
		if level := c.status().FeatureLevel; level != uint32(proto.OldestLevel) {
			t.Errorf("level %d", level)
		}
		if !state.Essential(state.OpRaiseFeatureLevel) {
			t.Error("a log that knows that it is full would refuse the raise")
		}
	})
}

func TestOldStateIsRaisedWhenItIsOpened(t *testing.T) {
	for level := proto.FeatureLevel(1); level <= proto.OldestLevel; level++ {
		inCluster(t, 0, Config{}, func(c *cluster) {
			c.cfg.InitialFeatureLevel = level // as its settings may still say
			c.restartOnOldState(level)
			for range 2 {
				if got := c.status().FeatureLevel; got != uint32(proto.OldestLevel) {
					t.Errorf("a cluster of level %d is at %d", level, got)
				}
				c.crash(0)
			}
		})
	}
}

func TestNewClusterNeedsASupportedLevel(t *testing.T) {
	for _, level := range []proto.FeatureLevel{proto.OldestLevel - 1, 99} {
		_, err := Open(t.Context(), Config{Dir: "/master", FS: disk.NewMem(), InitialFeatureLevel: level})
		wantRefusal(t, err, proto.Invalid, "initial-feature-level")
	}
}

func TestStoredFlagForOldClientsIsCleared(t *testing.T) {
	inCluster(t, 0, Config{}, func(c *cluster) {
		c.restartOnOldState(proto.OldestLevel, &state.SetOldClients{Present: true})
		c.master.store.Read(func(st *state.State) {
			if state.UnsyncedOf(st).OldClients() {
				t.Error("all data still counts as synced")
			}
		})
	})
}

// Footprints began at level 9, and below level 8 a session's tombstone was another session.
func TestSessionsOfOldStateMayHoldAnythingUntilTheyExpire(t *testing.T) {
	for _, name := range []string{"mount", "expired-session v1 id=3 applied=0 after=0 at=946684800"} {
		inCluster(t, 0, Config{LeaseTime: 10 * time.Second}, func(c *cluster) {
			c.restartOnOldState(7, &state.OpenSession{Client: name})
			other := c.holder()
			defer other.vanish()
			if !c.waits(func() { other.mkdir(1, "d") }) {
				t.Errorf("a change did not wait for the session %q", name)
			}
			if sessions := c.status().Sessions; len(sessions) != 1 {
				t.Errorf("the sessions are %v", sessions)
			}
		})
	}
}
