package meta

import (
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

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

func TestSnapshotFencesAndSharesLocations(t *testing.T) {
	inCluster(t, 3, Config{}, func(c *cluster) {
		one := c.connect(&pb.Hello{})
		defer one.vanish()
		f := one.file("f")
		one.write(f)
		if l := one.locate(f); l.Fence != 0 || l.Shared {
			t.Errorf("the location before a snapshot: %v", l)
		}
		must[*pb.SnapshotEntry](c.t)(c.takeSnapshot("s", uuid.NewString()))
		if l := one.locate(f); l.Fence == 0 || !l.Shared {
			t.Errorf("the location after a snapshot: %v", l)
		}
	})
}

func TestRefusedSnapshotNamesTheFile(t *testing.T) {
	inCluster(t, 3, Config{}, func(c *cluster) {
		one := c.connect(&pb.Hello{})
		defer one.vanish()
		f := one.file("log")
		one.write(f)
		n := c.nodes[0]
		n.set(func() { n.unfinished = []*pb.ReplicaState{{Chunk: f.Chunk.Chunk, Version: f.Chunk.Version}} })
		_, err := c.takeSnapshot("s", uuid.NewString())
		wantRefusal(c.t, proto.FromStatus(err), proto.Busy, `a write to the file "log"`)
	})
}

func TestSnapshotRequestIsIdempotent(t *testing.T) {
	inCluster(t, 3, Config{}, func(c *cluster) {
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
	inCluster(t, 3, Config{}, func(c *cluster) {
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
	inCluster(t, 3, Config{}, func(c *cluster) {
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
