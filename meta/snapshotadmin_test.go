package meta

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// inFencingCluster is inCluster with three chunkservers that know the write fence.
func inFencingCluster(t *testing.T, test func(c *cluster)) {
	inCluster(t, 0, Config{}, func(c *cluster) {
		for range 3 {
			n := c.newNode()
			n.current, c.nodes = true, append(c.nodes, n)
			n.start()
		}
		synctest.Wait()
		test(c)
	})
}

// takeSnapshot repeats a request for the root until it has an outcome.
func (c *cluster) takeSnapshot(name, id string) (*pb.SnapshotEntry, error) {
	for {
		reply, err := pb.NewSnapshotAdminClient(c.conn).CreateSnapshot(c.t.Context(), &pb.CreateSnapshotRequest{Path: []byte("/"), Name: name, Uuid: id})
		if err != nil || reply.Snapshot != nil {
			return reply.GetSnapshot(), err
		}
	}
}

func (c *cluster) snapshotNames() (names []string) {
	reply := must[*pb.ListSnapshotsReply](c.t)(pb.NewSnapshotAdminClient(c.conn).ListSnapshots(c.t.Context(), &pb.ListSnapshotsRequest{Path: []byte("/")}))
	for _, s := range reply.Snapshots {
		names = append(names, s.Name)
	}
	return names
}

func (n *fakeNode) failSyncs(fail bool) {
	n.set(func() {
		n.refuse = func(command *pb.NodeCommand) proto.Kind {
			if fail && command.GetConfirmFence().GetSync() {
				return proto.IO
			}
			return proto.OK
		}
	})
}

func TestSnapshotsExcludeOldPeers(t *testing.T) {
	inFencingCluster(t, func(c *cluster) {
		old := c.connect(&pb.Hello{Client: "released"})
		f := old.file("f")
		old.write(f)
		_, err := c.takeSnapshot("s", uuid.NewString())
		if wantKind(t, err, proto.NotSupported); !strings.Contains(err.Error(), "released") {
			t.Errorf("the refusal does not name the client: %v", err)
		}
		if l := old.locate(f); l.Fence != 0 || l.Shared {
			t.Errorf("a refused snapshot has changed the location: %v", l)
		}
		old.vanish()
		time.Sleep(time.Minute)
		must[*pb.SnapshotEntry](c.t)(c.takeSnapshot("s", uuid.NewString()))

		old = c.connect(&pb.Hello{Client: "released"})
		defer old.vanish()
		if l := old.locate(f); l.Fence == 0 || !l.Shared {
			t.Errorf("the location after a snapshot: %v", l)
		}
		_, err = old.api().Open(c.t.Context(), &pb.OpenRequest{Caller: old.changes(), Inode: f.Attr.Inode, Flags: 2})
		wantKind(t, err, proto.ReadOnly)
		_, err = old.api().Unlink(c.t.Context(), &pb.UnlinkRequest{Caller: old.changes(), Parent: 1, Name: []byte("f")})
		wantKind(t, err, proto.ReadOnly)

		request := c.nodes[0].registration()
		request.Levels = nil
		_, err = pb.NewDataNodesClient(c.conn).RegisterDataNode(c.t.Context(), request)
		wantKind(t, err, proto.NotSupported)
	})
}

func TestSnapshotRequestIsIdempotent(t *testing.T) {
	inFencingCluster(t, func(c *cluster) {
		id := uuid.NewString()
		first := must[*pb.SnapshotEntry](c.t)(c.takeSnapshot("s", id))
		if again := must[*pb.SnapshotEntry](c.t)(c.takeSnapshot("s", id)); again.Id != first.Id {
			t.Errorf("a repeated request took snapshot %d after %d", again.Id, first.Id)
		}
		_, err := c.takeSnapshot("s", uuid.NewString())
		wantKind(t, err, proto.Exists)
	})
}

// A refused connection does not prove that a chunkserver has stopped serving clients.
func TestSnapshotWaitsForTheLeaseOfASilentChunkserver(t *testing.T) {
	inFencingCluster(t, func(c *cluster) {
		began := time.Now()
		c.nodes[0].set(func() { c.nodes[0].refuses = true })
		c.nodes[0].kill()
		must[*pb.SnapshotEntry](c.t)(c.takeSnapshot("s", uuid.NewString()))
		if took := time.Since(began); took < c.master.cfg.DeadAfter {
			t.Errorf("the snapshot took only %v", took)
		}
	})
}

func TestScheduleReportsFailuresAndKeepsItsNewestSnapshots(t *testing.T) {
	inFencingCluster(t, func(c *cluster) {
		failing := func() bool {
			return slices.ContainsFunc(diagnosis.Of(c.status(), time.Now()).Problems, func(p diagnosis.Problem) bool { return p.Code == "schedule_failed" })
		}
		must[*pb.SnapshotEntry](c.t)(c.takeSnapshot("manual", uuid.NewString()))
		c.nodes[0].failSyncs(true)
		rule := &pb.SetScheduleRequest{Path: []byte("/"), EverySeconds: 60, Keep: 2}
		must[*pb.SetScheduleReply](c.t)(pb.NewSnapshotAdminClient(c.conn).SetSchedule(c.t.Context(), rule))
		time.Sleep(2 * time.Minute)
		if names := c.snapshotNames(); !failing() || len(names) != 1 {
			t.Errorf("while a chunkserver cannot sync: %v, health %v", names, diagnosis.Of(c.status(), time.Now()))
		}

		c.nodes[0].failSyncs(false)
		time.Sleep(3*time.Minute + 30*time.Second) // fake time began at midnight
		want := []string{"manual", "auto-1m-2000-01-01-000400", "auto-1m-2000-01-01-000500"}
		if names := c.snapshotNames(); failing() || !slices.Equal(names, want) {
			t.Errorf("got %v, want %v; health %v", names, want, diagnosis.Of(c.status(), time.Now()))
		}
		if ready, deleting := c.master.term.snapshots.Count(); ready != len(want) || deleting != 0 {
			t.Errorf("%d snapshots are ready, and %d are not freed", ready, deleting)
		}
	})
}
