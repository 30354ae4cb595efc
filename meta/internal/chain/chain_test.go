package chain_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/meta/internal/chain"
	"github.com/distrifs/distrifs/meta/internal/chain/chaintest"
	"github.com/distrifs/distrifs/meta/internal/nodetest"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store/storetest"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// fixture is a chunk of 100 bytes on chunkservers 1 to 3, with a fourth one to spare.
type fixture struct {
	*nodetest.Cluster
	*chain.Manager
	t     *testing.T
	chunk state.Chunk
}

func run(t *testing.T, test func(*testing.T, fixture)) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 4)
		test(t, fixture{c, chaintest.New(c), t, c.AddChunk(100, 1, 2, 3)})
	})
}

func (f fixture) report(version uint64, suspects ...uint32) error {
	req := &pb.ReportChainFailureRequest{Chunk: uint64(f.chunk.ID), Version: version, Failed: suspects}
	_, err := f.ReportFailure(f.t.Context(), req, "test", func(*state.State, proto.InodeID) proto.Kind { return proto.OK })
	return err
}

// expect compares the location. Members without an address are in parentheses.
func (f fixture) expect(want string) {
	f.t.Helper()
	synctest.Wait()
	location := f.Locate(f.Chunk(f.chunk.ID))
	got := fmt.Sprintf("%d:", location.Version)
	for _, r := range location.Chain {
		if r.Address == "" {
			got += fmt.Sprintf(" (%d)", r.Node)
		} else {
			got += fmt.Sprintf(" %d", r.Node)
		}
	}
	if got != want {
		f.t.Errorf("location %q, want %q", got, want)
	}
}

func TestReportFailureKeepsMinReplicas(t *testing.T) {
	run(t, func(t *testing.T, f fixture) {
		f.Kill(2)
		f.Kill(3)
		time.Sleep(time.Minute)
		for range 2 { // the second report is outdated and changes nothing
			if err := f.report(1, 2); err != nil {
				t.Fatal(err)
			}
			f.expect("2: 1 4")
		}
		if got := f.Replica(4, f.chunk.ID).GetLength(); got != 100 {
			t.Errorf("the new member has %d bytes", got)
		}
		f.Kill(4)
		if err := f.report(2, 4); proto.KindOf(err) != proto.TooFewReplicas {
			t.Errorf("with one chunkserver left: %v", err)
		}
		if err := f.report(3); proto.KindOf(err) != proto.Invalid {
			t.Errorf("a version that was never issued: %v", err)
		}
	})
}

// The tail has died during a write, which the others have applied.
func TestLaggingMemberCatchesUpWithABrokenChain(t *testing.T) {
	run(t, func(t *testing.T, f fixture) {
		f.Put(1, f.chunk.ID, &pb.ReplicaState{Version: 1, Length: 200, Broken: true})
		f.Put(2, f.chunk.ID, &pb.ReplicaState{Version: 1, Length: 200, Broken: true})
		f.Put(3, f.chunk.ID, &pb.ReplicaState{Version: 1, Length: 150, Unclean: true, Complete: true})
		if err := f.CatchUp(t.Context(), f.chunk); err != nil {
			t.Fatal(err)
		}
		f.expect("2: 1 2 3")
		if got := f.Replica(3, f.chunk.ID).GetLength(); got != 200 {
			t.Errorf("the tail has %d bytes", got)
		}
	})
}

func (f fixture) snapshotUnderFence() {
	storetest.Apply(f.t, f.Store, &state.SetFence{Required: 1, Issued: 1})
	taken := storetest.Apply(f.t, f.Store, &state.CreateSnapshot{Name: "s", UUID: uuid.UUID{1}})
	storetest.Apply(f.t, f.Store, &state.ReadySnapshot{ID: taken.Snapshot})
}

// The head has missed a snapshot's fence, and has applied a write that the others refused.
func TestRefusedWriteStaysOutOfASnapshot(t *testing.T) {
	for name, test := range map[string]struct {
		tail     *pb.ReplicaState
		fullHead bool
		want     uint64
	}{
		"the tail has restarted":         {tail: &pb.ReplicaState{Unclean: true, Complete: true}, want: 100},
		"the tail is slow":               {tail: &pb.ReplicaState{Slow: true}, want: 100},
		"the head is full":               {tail: &pb.ReplicaState{Unclean: true, Complete: true}, fullHead: true, want: 100},
		"the tail may lack other writes": {tail: &pb.ReplicaState{Unclean: true}, want: 200},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, f fixture) {
				f.chunk = f.AddChunk(100, 1, 2)
				f.snapshotUnderFence()
				f.Put(1, f.chunk.ID, &pb.ReplicaState{Version: 1, Length: 200, Broken: true})
				test.tail.Version, test.tail.Length = 1, 100
				f.Put(2, f.chunk.ID, test.tail)
				if test.fullHead {
					f.SetDisks(1, &pb.DiskStatus{TotalBytes: 1 << 30})
				}
				if err := f.Fence(t.Context(), f.Chunk(f.chunk.ID)); err != nil {
					t.Fatal(err)
				}
				for _, node := range f.Chunk(f.chunk.ID).Chain {
					if got := f.Replica(node, f.chunk.ID).GetLength(); got != test.want {
						t.Errorf("chunkserver %d has %d bytes, want %d", node, got, test.want)
					}
				}
			})
		})
	}
}

// Raising the version makes the replica unclean for a moment. That is no sign of a refused write,
// or of a lost one.
func TestLoneReplicaOfASnapshotCatchesUp(t *testing.T) {
	run(t, func(t *testing.T, f fixture) {
		f.chunk = f.AddChunk(100, 1, 2)
		f.snapshotUnderFence()
		storetest.Apply(t, f.Store, &state.SetChain{Chunk: f.chunk.ID, From: 1, To: 2, Chain: []proto.NodeID{1, 3}})
		f.Put(1, f.chunk.ID, &pb.ReplicaState{Version: 1, Length: 100})
		f.Kill(3)
		if err := f.CatchUp(t.Context(), f.Chunk(f.chunk.ID)); err != nil {
			t.Fatal(err)
		}
		f.expect("3: 1 (3)")
	})
}

func TestAbsentMembersStayIfTheSoleSourceCannotSync(t *testing.T) {
	run(t, func(t *testing.T, f fixture) {
		f.Kill(2)
		f.Kill(3)
		time.Sleep(time.Minute)
		f.Intercept(func(node proto.NodeID, command *pb.NodeCommand) proto.Kind {
			if order := command.GetSetVersion(); node == 1 && (order.GetSync() || order.GetVersion() > 1) {
				return proto.IO
			}
			return proto.OK
		})
		if err := f.report(1, 2); proto.KindOf(err) != proto.Unavailable {
			t.Errorf("got %v, want Unavailable", err)
		}
		f.expect("1: 1 (2) (3)")
	})
}

func TestOnlyFullChunkserversCauseNoSpace(t *testing.T) {
	for others, want := range map[proto.Kind]proto.Kind{proto.NoSpace: proto.NoSpace, proto.Unavailable: proto.Unavailable} {
		run(t, func(t *testing.T, f fixture) {
			f.Intercept(func(node proto.NodeID, _ *pb.NodeCommand) proto.Kind {
				if node == 1 {
					return proto.NoSpace
				}
				return others
			})
			req := &pb.ReportChainFailureRequest{Chunk: uint64(f.chunk.ID), Version: 1, Failed: []uint32{1}, Full: true}
			_, err := f.ReportFailure(t.Context(), req, "test", func(*state.State, proto.InodeID) proto.Kind { return proto.OK })
			if proto.KindOf(err) != want {
				t.Errorf("the others fail with %v: got %v, want %v", others, err, want)
			}
		})
	}
}

func TestVersionIsLoggedAndHiddenBeforeTheSourceAdoptsIt(t *testing.T) {
	run(t, func(t *testing.T, f fixture) {
		proceed := make(chan struct{})
		f.Intercept(func(proto.NodeID, *pb.NodeCommand) proto.Kind { <-proceed; return proto.OK })
		go func() { _ = f.report(1) }()
		proceed <- struct{}{} // the source has adopted the version, the others have not
		f.expect("2: (1) (2) (3)")
		close(proceed)
		f.expect("2: 1 2 3")
	})
}

func TestLocationIsHiddenUntilFenced(t *testing.T) {
	run(t, func(t *testing.T, f fixture) {
		unlock, _ := f.Locks.TryLock(f.chunk.ID)
		f.FenceFile(f.chunk.Inode)
		f.expect("1: (1) (2) (3)")
		if f.AllFenced() || f.Intact(&f.chunk) {
			t.Error("a queued chunk counts as fenced or intact")
		}
		unlock()
		f.expect("2: 1 2 3")
		if !f.AllFenced() {
			t.Error("the chunk is still queued")
		}
	})
}

func TestSuspectFilesAreFencedOnce(t *testing.T) {
	run(t, func(t *testing.T, f fixture) {
		f.FenceIfSuspect(f.chunk.Inode)
		f.expect("1: 1 2 3")
		f.SuspectAllFiles(footprint.Everything())
		for range 2 {
			f.FenceIfSuspect(f.chunk.Inode)
			f.expect("2: 1 2 3")
		}
	})
}

func TestRecoverLengthMakesReplicasAgree(t *testing.T) {
	run(t, func(t *testing.T, f fixture) {
		storetest.Apply(t, f.Store, &state.Commit{Inode: f.chunk.Inode, Size: 100, Growing: true})
		for node, length := range map[proto.NodeID]uint64{1: 300, 2: 250, 3: 200} {
			f.Put(node, f.chunk.ID, &pb.ReplicaState{Version: 1, Length: length})
		}
		if known, err := f.RecoverLength(t.Context(), f.chunk.Inode); !known || err != nil {
			t.Fatal(known, err)
		}
		f.expect("2: 1 2 3")
		attr := f.Store.Attr(f.chunk.Inode)
		if tail := f.Replica(3, f.chunk.ID).GetLength(); attr.Size != 300 || tail != 300 {
			t.Errorf("the file has %d bytes and the tail %d, want the head's 300", attr.Size, tail)
		}
	})
}

// A power cut can leave a replica longer than its data, also after its length has been logged.
func TestRecoveredLengthHasItsDataOnDisk(t *testing.T) {
	run(t, func(t *testing.T, f fixture) {
		storetest.Apply(t, f.Store, &state.Commit{Inode: f.chunk.Inode, Size: 100, Growing: true})
		for _, node := range f.chunk.Chain {
			f.putUnclean(node, 9000)
		}
		var growingFrom, syncs atomic.Uint64
		f.Intercept(func(node proto.NodeID, command *pb.NodeCommand) proto.Kind {
			if set := command.GetSetVersion(); set.GetGrowingFrom() > 0 && set.GetStands() {
				growingFrom.Store(set.GrowingFrom)
				f.putUnclean(node, 250)
			} else if set.GetSync() {
				syncs.Add(1)
			}
			return proto.OK
		})
		if err := f.CatchUp(t.Context(), f.chunk); err != nil { // repair may come before any client
			t.Fatal(err)
		}
		if known, err := f.RecoverLength(t.Context(), f.chunk.Inode); !known || err != nil {
			t.Fatal(known, err)
		}
		if size := f.Store.Attr(f.chunk.Inode).Size; size != 250 || growingFrom.Load() != 100 || syncs.Load() != 3 {
			t.Errorf("%d bytes, cut from %d and synced on %d replicas; want 250, 100 and 3", size, growingFrom.Load(), syncs.Load())
		}
	})
}

func TestAbandonedChunks(t *testing.T) {
	run(t, func(t *testing.T, f fixture) {
		unknown, written := state.Chunk{ID: 100}, state.Chunk{ID: 101}
		if f.Abandoned(unknown) {
			t.Error("abandoned although no session has expired")
		}
		f.SuspectAllFiles(footprint.Everything())
		f.AddWriter(written.ID, chaintest.LiveSession+1)
		if !f.Abandoned(unknown) || !f.Abandoned(written) {
			t.Error("not abandoned although no writer is alive")
		}
		if f.AddWriter(written.ID, chaintest.LiveSession); f.Abandoned(written) {
			t.Error("abandoned although a writer is alive")
		}
	})
}

func TestBackoffsDoubleUpToAMinute(t *testing.T) {
	var b chain.Backoffs
	now := time.Unix(1e9, 0)
	for _, seconds := range []time.Duration{1, 2, 4, 8, 16, 32, 60, 60} {
		b.Record(1, false, now)
		if now = now.Add(seconds * time.Second); b.Due(1, now.Add(-1)) || !b.Due(1, now) {
			t.Errorf("the delay is not %d s", seconds)
		}
	}
	if b.Record(1, true, now); !b.Due(1, now) {
		t.Error("delayed after a success")
	}
}
