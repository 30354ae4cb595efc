package datanode

import (
	"context"
	"net"
	"strings"
	"syscall"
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

// permissive stands for a confirmed directory and accepts every feature level.
type permissive struct {
	Freshness
	Levels
}

func (permissive) CheckChunkserver(context.Context, *pb.RegisterDataNodeRequest) error { return nil }
func (permissive) Reconcile(*pb.RegisterDataNodeRequest, bool) (*pb.Reconciliation, error) {
	return nil, nil
}
func (permissive) UnmountedReason() string                         { return "" }
func (permissive) Mark() *pb.RestoreMark                           { return nil }
func (permissive) EpochToStore(*pb.RegisterDataNodeRequest) uint64 { return 1 }
func (permissive) Check(string, *pb.LevelRange) error              { return nil }
func (permissive) SetNode(proto.NodeID, *pb.LevelRange)            {}

// newService returns a Service for which every dial fails with dialErr.
func newService(c *nodetest.Cluster, dialErr error) *Service {
	return New(Config{
		Store: c.Store, Tasks: c.Tasks, Nodes: c.Nodes, Commands: c.Commands, Freshness: permissive{}, Levels: permissive{},
		Reconciler: permissive{}, Log: c.Log, Now: time.Now, DeadAfter: nodetest.DeadAfter, Fence: func() *pb.WriteFence { return nil },
		Dial: func(context.Context, string) (net.Conn, error) { return nil, dialErr },
	})
}

func request(instance uuid.UUID, address string) *pb.RegisterDataNodeRequest {
	return &pb.RegisterDataNodeRequest{Instance: instance.String(), Incarnation: uint64(proto.Incarnation(0).Next(1)), Address: address, Levels: proto.SupportedLevels().Wire()}
}

func TestRegisterGivesAnInstanceOneID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 1)
		s, req, before := newService(c, nil), request(uuid.New(), "127.0.0.9:9421"), c.Store.Applied()
		for range 2 {
			if reply, err := s.Register(t.Context(), req); err != nil || reply.Node != 2 || c.Store.Applied() != before+1 {
				t.Errorf("%v, %v after %d records", reply, err, c.Store.Applied()-before)
			}
		}
	})
}

func TestRefusedRegistrationsAreListedForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 1)
		s := newService(c, syscall.ECONNREFUSED)
		running, _ := s.nodeByID(1)
		foreign := request(uuid.New(), "127.0.0.8:9421")
		foreign.Cluster = uuid.NewString()
		clone := request(running.Instance, "127.0.0.9:9421")
		for req, want := range map[*pb.RegisterDataNodeRequest]proto.Kind{
			request(uuid.New(), ""):              proto.Malformed,
			request(uuid.New(), running.Address): proto.Invalid,
			foreign:                              proto.WrongCluster,
			clone:                                proto.InUse,
		} {
			if _, err := s.Register(t.Context(), req); proto.KindOf(err) != want {
				t.Errorf("%v: %v, want %v", req, err, want)
			}
		}
		c.Kill(1)
		if _, err := s.Register(t.Context(), clone); proto.KindOf(err) != proto.InUse {
			t.Errorf("the clone, once the original is down: %v", err)
		}
		listed := len(s.Rejected())
		if time.Sleep(rejectionTTL + 1); listed != 4 || len(s.Rejected()) != 0 {
			t.Errorf("%d listed, later %v", listed, s.Rejected())
		}
	})
}

// An old clone has registered while its original was down.
func TestOriginalIsNotCalledTheCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 1)
		s := newService(c, syscall.ECONNREFUSED)
		running, _ := s.nodeByID(1)
		const replaced proto.Incarnation = 7 << 20
		refusal := func(start proto.Incarnation, position uint64) string {
			req := request(running.Instance, "127.0.0.9:9421")
			req.Incarnation, req.Position = uint64(start), &pb.LogPosition{Index: position}
			_, err := s.Register(t.Context(), req)
			if proto.KindOf(err) != proto.InUse {
				t.Fatalf("start %d: %v", start.Start(), err)
			}
			return err.Error()
		}
		const undecided, original = "one of the two was copied", "it has newer data"
		if got := refusal(replaced.Next(1), 90); !strings.Contains(got, undecided) {
			t.Errorf("without evidence: %s", got)
		}
		s.rollbacks.Store(running.ID, rollback{50, replaced})
		if got := refusal(replaced.Next(1), 90); !strings.Contains(got, original) {
			t.Errorf("the original: %s", got)
		}
		if got := refusal(replaced.Next(1).Next(1), 90); !strings.Contains(got, undecided) {
			t.Errorf("a copy of the clone: %s", got)
		}
	})
}

func TestProbeTrustsOnlyRefusedConnections(t *testing.T) {
	for dialErr, wantDead := range map[error]bool{syscall.ECONNREFUSED: true, context.DeadlineExceeded: false} {
		synctest.Test(t, func(t *testing.T) {
			s := newService(nodetest.New(t, 0), dialErr)
			req := request(uuid.New(), "127.0.0.9:9421")
			if _, err := s.Register(t.Context(), req); err != nil {
				t.Fatal(err)
			}
			if s.probe(t.Context(), 1, req.Incarnation); s.cfg.Nodes.PresumedDead(1) != wantDead {
				t.Errorf("%v: dead is %v", dialErr, !wantDead)
			}
		})
	}
}

func TestSafeModeEndsWithReportsOrTime(t *testing.T) {
	for _, reported := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			c := nodetest.New(t, 2)
			file := storetest.AddFile(t, c.Store, "f", 1, 2)
			id := file.Chunks[0].ID
			storetest.Apply(t, c.Store, &state.Commit{Inode: file.Inode, Size: 1, Chunks: []proto.ChunkID{id}})
			mode := NewSafeMode(c.Store, c.Nodes, c.Log, time.Now, time.Minute)
			if time.Sleep(59 * time.Second); !mode.Active() {
				t.Error("over without a report")
			}
			if reported {
				c.Put(1, id, &pb.ReplicaState{Version: 1})
			} else {
				time.Sleep(time.Second)
			}
			if mode.Active() {
				t.Errorf("reported: %v; still active", reported)
			}
		})
	}
}

func TestDescendsFrom(t *testing.T) {
	const step, logged = 1 << 20, 5<<20 | 7
	for name, c := range map[string]struct {
		starts []uint64
		want   bool
	}{
		"not stated":           {nil, true},
		"later starts":         {[]uint64{6 * step, 7 * step}, true},
		"lost reply":           {[]uint64{4 * step, logged, 6 * step, 7 * step}, true},
		"copy":                 {[]uint64{5 * step, 6 * step, 7 * step}, false},
		"copy, shortened list": {[]uint64{2 * step, 7 * step}, false},
	} {
		if got := descendsFrom(&pb.RegisterDataNodeRequest{Incarnation: 7 * step, Starts: c.starts}, logged); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

func TestBatchesKeepTheOrderAndStaySmall(t *testing.T) {
	waiting := make(chan *pb.NodeCommand, 2*maxBatch)
	for id := range uint64(cap(waiting)) {
		command := &pb.NodeCommand{Id: id, Command: &pb.NodeCommand_SetVersion{SetVersion: &pb.SetVersion{}}}
		if id == 2 {
			command.Command = &pb.NodeCommand_FindTails{FindTails: &pb.FindTails{}}
		}
		waiting <- command
	}
	var next uint64
	for _, want := range []int{2, maxBatch, maxBatch - 5} {
		first := withWaiting(<-waiting, waiting)
		for _, command := range append([]*pb.NodeCommand{first}, first.More...) {
			if next++; command.Id != next-1 || len(first.More) != want {
				t.Fatalf("command %d is at %d, in a batch of %d more", command.Id, next-1, len(first.More))
			}
		}
	}
}
