package reconcile

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/meta/internal/chunklock"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/store/storetest"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	settle  = 10 * time.Second
	unknown = 7<<32 | 9 // a chunk of the lost history
)

// fixture is a pending restore with three chunkservers, which all hold one chunk at version 1.
type fixture struct {
	*testing.T
	*Reconciler
	store     *store.Store
	chunk     proto.ChunkID
	instances map[uint32]uuid.UUID
	epochs    map[uint32]uint64 // that chunkservers have seen
	stop      context.CancelFunc
}

func withRestore(t *testing.T, test func(f *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{T: t, store: storetest.New(t), instances: map[uint32]uuid.UUID{}, epochs: map[uint32]uint64{}, stop: func() {}}
		made := storetest.AddFile(t, f.store, "file", storetest.AddNodes(t, f.store, 3)...)
		f.chunk = made.Chunks[0].ID
		storetest.Apply(t, f.store, &state.Commit{Inode: made.Inode, Size: 1, Chunks: []proto.ChunkID{f.chunk}})
		storetest.Apply(t, f.store, &state.Restore{Epoch: f.store.Config().Epoch, Pending: true})
		f.beginTerm()
		test(f)
	})
}

func (f *fixture) beginTerm() {
	f.stop()
	storetest.Apply(f, f.store, &state.BeginEpoch{Epoch: f.store.Config().Epoch.Next(1)})
	var nodes []state.NodeInfo
	f.store.Read(func(st *state.State) { nodes = st.Nodes() })
	for _, n := range nodes {
		f.instances[uint32(n.ID)] = n.Instance
	}
	f.Reconciler = New(Config{
		Store: f.store, Nodes: registry.New(registry.Options{Now: time.Now}, nodes), Locks: &chunklock.Table{},
		Log: slog.New(slog.DiscardHandler), Now: time.Now, Stale: func() string { return "" }, Settle: settle, SafeMode: time.Minute,
	})
	var ctx context.Context
	ctx, f.stop = context.WithCancel(f.Context())
	go f.Reconciler.Run(ctx)
}

func (f *fixture) request(node uint32) *pb.RegisterDataNodeRequest {
	if f.instances[node] == uuid.Nil {
		f.instances[node] = uuid.New()
	}
	return &pb.RegisterDataNodeRequest{
		Node: node, Instance: f.instances[node].String(), Incarnation: 1, Epoch: f.epochs[node], Levels: proto.SupportedLevels().Wire(),
	}
}

// step has a chunkserver that holds the chunk at a version, and an unknown one, take its next step.
func (f *fixture) step(node uint32, version uint64, want pb.Reconciliation_Step) *pb.Reconciliation {
	f.Helper()
	req := f.request(node)
	next, err := f.Reconcile(req, true)
	if err == nil && next.Step != pb.Reconciliation_WAIT {
		req.Inventory = &pb.Inventory{Step: next.Step, Epoch: next.Epoch, Last: true, Replicas: []*pb.ReplicaState{
			{Chunk: uint64(f.chunk), Version: version}, {Chunk: unknown, Version: 1},
		}}
		next, err = f.Reconcile(req, true)
	}
	if err != nil || next.Step != want {
		f.Fatalf("chunkserver %d: %v (%v), want %v", node, next, err, want)
	}
	return next
}

func (f *fixture) wantChunk(version proto.Version, chain ...proto.NodeID) {
	f.Helper()
	if c, _ := f.store.Chunk(f.chunk); c.Version != version || !slices.Equal(c.Chain, chain) {
		f.Errorf("version %d on %v, want %d on %v", c.Version, c.Chain, version, chain)
	}
}

func (f *fixture) wantWaiting(nodes ...uint32) {
	f.Helper()
	time.Sleep(2 * settle)
	if s := f.Status(); !slices.Equal(s.Waiting, nodes) || (f.Check(proto.Busy) == nil) != (nodes == nil) {
		f.Fatalf("%v, want to wait for %v", s, nodes)
	}
}

func TestNewestReplicasAreAdopted(t *testing.T) {
	withRestore(t, func(f *fixture) {
		f.step(1, 2, pb.Reconciliation_REPORT)
		f.step(1, 2, pb.Reconciliation_WAIT)
		f.step(3, 4, pb.Reconciliation_REPORT)
		f.step(5, 4, pb.Reconciliation_REPORT) // joined after the backup, and so did 4
		f.wantWaiting(2, 4)
		f.wantChunk(1, 1, 2, 3)
		if _, err := f.Reconcile(f.request(0), true); err == nil {
			t.Error("a new chunkserver was admitted")
		}
		if f.WriteOff([]uint32{2, 6}) == nil || f.WriteOff([]uint32{4}) != nil {
			t.Error("only known chunkservers can be written off")
		}
		f.wantWaiting(2)
		f.step(2, 1, pb.Reconciliation_REPORT)
		f.wantWaiting()
		f.wantChunk(4, 3, 5, 1)

		member, former := f.step(5, 4, pb.Reconciliation_QUARANTINE), f.step(2, 1, pb.Reconciliation_QUARANTINE)
		if member.Doubt || !slices.Equal(member.Quarantine, []uint64{unknown}) || len(former.Quarantine) != 2 {
			t.Errorf("a member: %v; a former member: %v", member, former)
		}
		if member.Mark.Generation < 7+generationGap {
			t.Errorf("generation %d", member.Mark.Generation)
		}
		marked := f.request(5)
		marked.Restored = member.Mark
		if next, err := f.Reconcile(marked, true); next != nil || err != nil {
			t.Errorf("with the mark: %v, %v", next, err)
		}
	})
}

func TestRestartRepeatsTheReports(t *testing.T) {
	withRestore(t, func(f *fixture) {
		req := f.request(1)
		req.Inventory = &pb.Inventory{Step: pb.Reconciliation_REPORT, Epoch: f.step(1, 2, pb.Reconciliation_REPORT).Epoch, Last: true}
		f.beginTerm()
		for range 2 { // the last page of a report to the previous term
			_, _ = f.Reconcile(req, true)
		}
		f.wantWaiting(1, 2, 3)
	})
}

func TestOtherHistoriesAreDoubted(t *testing.T) {
	withRestore(t, func(f *fixture) {
		f.epochs[1], f.epochs[2] = 6, 5
		f.step(1, 1, pb.Reconciliation_REPORT)
		f.step(2, 1, pb.Reconciliation_REPORT)
		_ = f.WriteOff([]uint32{3})
		f.wantWaiting()
		for node, want := range map[uint32]bool{1: false, 2: true, 3: true} {
			if got := f.step(node, 1, pb.Reconciliation_QUARANTINE).Doubt; got != want {
				t.Errorf("chunkserver %d is doubted: %v", node, got)
			}
		}
	})
}

func TestLateReplicaIsAdoptedOnlyFromAnAbsentMember(t *testing.T) {
	withRestore(t, func(f *fixture) {
		_ = f.WriteOff([]uint32{1, 2, 3})
		f.wantWaiting()
		f.epochs[1] = uint64(f.store.Config().Epoch) // only one of its disks was absent
		f.step(1, 5, pb.Reconciliation_QUARANTINE)
		f.step(4, 5, pb.Reconciliation_QUARANTINE)
		f.wantChunk(1, 1, 2, 3)
		f.step(3, 5, pb.Reconciliation_QUARANTINE)
		f.wantChunk(5, 3, 1, 2)
	})
}

// Nothing but the mark may be left of the ids that an earlier restore has issued.
func TestSecondRestoreSkipsTheGenerationsOfTheFirst(t *testing.T) {
	withRestore(t, func(f *fixture) {
		req := f.request(1)
		req.Restored = &pb.RestoreMark{Epoch: 1, Generation: 3 * generationGap}
		_, _ = f.Reconcile(req, true)
		time.Sleep(settle) // a running chunkserver cannot be written off
		_ = f.WriteOff([]uint32{1, 2, 3})
		if f.wantWaiting(); f.Mark().Generation < 4*generationGap {
			t.Errorf("generation %d", f.Mark().Generation)
		}
	})
}

func TestRunningChunkserverIsAliveAndCannotBeWrittenOff(t *testing.T) {
	withRestore(t, func(f *fixture) {
		if _, err := f.Reconcile(f.request(1), true); err != nil {
			f.Fatal(err)
		}
		nodes := f.cfg.Nodes.Status()
		if f.AddStatus(nodes); !nodes[0].Alive || !nodes[0].Reporting || nodes[1].Alive {
			f.Errorf("status %v", nodes)
		}
		if err := f.WriteOff([]uint32{2, 1}); proto.KindOf(err) != proto.Busy {
			f.Errorf("writing off a running chunkserver: %v", err)
		}
		f.wantWaiting(1, 2, 3)
		if err := f.WriteOff([]uint32{1}); err != nil {
			f.Errorf("writing off a silent chunkserver: %v", err)
		}
	})
}
