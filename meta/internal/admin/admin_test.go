package admin

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/meta/internal/chain/chaintest"
	"github.com/distrifs/distrifs/meta/internal/coding/codingtest"
	"github.com/distrifs/distrifs/meta/internal/nodetest"
	"github.com/distrifs/distrifs/meta/internal/repair"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store/storetest"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// collector pretends to delete what it is asked to.
type collector struct{}

func (collector) Pending() uint64                                    { return 0 }
func (collector) DeleteSurplus(context.Context, registry.Stray) bool { return true }

// newService returns a Service of a cluster in which nothing is repaired.
func newService(c *nodetest.Cluster) *Service {
	chains := chaintest.New(c)
	return New(Config{
		Store: c.Store, Nodes: c.Nodes, Locks: c.Locks, Chains: chains, Collector: collector{}, Log: c.Log, Now: time.Now,
		Repair:     repair.New(repair.Config{Store: c.Store, Nodes: c.Nodes, Chains: chains, Coding: codingtest.New(c, chains), Now: time.Now, InSafeMode: func() bool { return true }}),
		InSafeMode: func() bool { return false }, KeepsOrphan: func(*state.State, proto.InodeID) bool { return false },
		Recall: func(inodes []proto.InodeID) []proto.InodeID { return inodes },
	})
}

func TestStatusAndFsckAgree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 5)
		c.Put(1, c.AddChunk(1, 3, 4, 5).ID, &pb.ReplicaState{Version: 1})
		c.Put(3, c.AddChunk(1, 3, 4, 5).ID, &pb.ReplicaState{Version: 1, Corrupt: true})
		lost := c.AddChunk(1, 1, 2).ID
		c.Put(1, lost, &pb.ReplicaState{Version: 1, Corrupt: true})
		c.Kill(2)
		s := newService(c)
		time.Sleep(time.Minute)
		if got := s.Status(t.Context()).Chunks; got.Total != 3 || got.UnderReplicated != 1 || got.Missing != 1 || got.CorruptReplicas != 2 {
			t.Errorf("status: %v", got)
		}
		var got []string
		var summary *pb.FsckSummary
		err := s.Fsck(t.Context(), &pb.FsckRequest{Repair: true}, func(f *pb.FsckFinding) error {
			if summary = f.Summary; summary == nil {
				got = append(got, fmt.Sprint(f.Path, " ", f.Kind))
			}
			return nil
		})
		want := []string{"/f1 FSCK_STALE", "/f2 FSCK_UNDER_REPLICATED", "/f3 FSCK_LOST"}
		if err != nil || !slices.Equal(got, want) || summary.GetFiles() != 3 || summary.GetHealed() != 1 {
			t.Errorf("fsck: %v, %v, %v", got, summary, err)
		}
	})
}

func TestFsckBoundsWhatWaitsForPaths(t *testing.T) {
	defer func(before int) { maxNamed = before }(maxNamed)
	maxNamed = 2
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 3)
		for range 5 {
			c.AddChunk(1, 1, 2, 3)
		}
		c.AddChunk(1, 1, 2)
		c.Kill(1)
		c.Kill(2)
		s := newService(c)
		time.Sleep(time.Minute)
		var paths []string
		var summary *pb.FsckSummary
		err := s.Fsck(t.Context(), &pb.FsckRequest{}, func(f *pb.FsckFinding) error {
			if summary = f.Summary; summary == nil && f.Inode != 0 {
				paths = append(paths, f.Path)
			}
			return nil
		})
		if slices.Sort(paths); err != nil || !slices.Equal(paths, []string{"", "", "", "/f1", "/f2", "/f6"}) || summary.UnderReplicated != 5 || summary.Lost != 1 {
			t.Errorf("fsck: %q, %v, %v", paths, summary, err)
		}
	})
}

func TestOperate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 3)
		c.AddChunk(1, 1, 2, 3)
		c.Put(2, c.AddChunk(1, 1, 2).ID, &pb.ReplicaState{Version: 1, Corrupt: true})
		s := newService(c)
		for req, want := range map[*pb.OperateRequest]proto.Kind{
			{Node: 9, Move: pb.Move_MOVE_DECOMMISSION, On: true}:                  proto.NotFound,
			{Node: 1, Move: pb.Move_MOVE_DECOMMISSION, On: true}:                  proto.Busy,
			{Node: 1, Move: pb.Move_MOVE_MAINTENANCE, On: true}:                   proto.Invalid,
			{Node: 1, Move: pb.Move_MOVE_MAINTENANCE, On: true, Seconds: 1 << 63}: proto.Invalid,
		} {
			if _, err := s.Operate(t.Context(), req); proto.KindOf(err) != want {
				t.Errorf("%v: %v, want %v", req, err, want)
			}
		}
		reply, err := s.Operate(t.Context(), &pb.OperateRequest{Node: 1, Move: pb.Move_MOVE_MAINTENANCE, On: true, Seconds: 60})
		if err != nil || reply.Chunks != 2 || reply.OnlyThere != 1 {
			t.Errorf("maintenance: %v, %v", reply, err)
		}
	})
}

// The chunk was assigned before its chunkservers registered, as with an earlier leader, and they
// have sent no heartbeat since its commit.
func TestMaintenanceCountsOnReplicasThatWereJustWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 3)
		file := storetest.AddFile(t, c.Store, "f", 1, 2, 3)
		id := file.Chunks[0].ID
		storetest.Apply(t, c.Store, &state.Commit{Inode: file.Inode, Size: 1, Chunks: []proto.ChunkID{id}})
		c.Nodes.Committed(c.Chunk(id), 0)
		s := newService(c)
		for i, want := range []uint64{0, 0, 1} {
			reply, err := s.Operate(t.Context(), &pb.OperateRequest{Node: uint32(i + 1), Move: pb.Move_MOVE_MAINTENANCE, On: true, Seconds: 60})
			if err != nil || reply.OnlyThere != want {
				t.Errorf("chunkserver %d: %v, %v; want %d only there", i+1, reply, err, want)
			}
			c.Nodes.Operate(state.NodeInfo{ID: proto.NodeID(i + 1), Maintenance: state.Time{Sec: time.Now().Unix() + 60}})
		}
	})
}

// The end of a term interrupts scans. Their counts must not suggest that a chunkserver is empty.
func TestInterruptedScansDoNotDeclareAChunkserverEmpty(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 4)
		c.AddChunk(1, 1, 2, 3)
		s := newService(c)
		c.Nodes.Operate(state.NodeInfo{ID: 1, Decommissioned: true})
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		s.cfg.Repair.Scan(ended)
		if left, known := s.cfg.Repair.ToMove(1); known {
			t.Errorf("a partial scan found %d chunks to move", left)
		}
		reply, err := s.Operate(ended, &pb.OperateRequest{Node: 1, Move: pb.Move_MOVE_DECOMMISSION, On: true})
		if proto.KindOf(err) != proto.Unavailable {
			t.Errorf("decommission: %v, %v", reply, err)
		}
	})
}
