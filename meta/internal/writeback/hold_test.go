package writeback

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/meta/internal/durability"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// fakeSyncer passes the size of each batch to the test, and then waits for its outcome.
type fakeSyncer struct {
	batches chan int
	outcome chan error
}

func (s fakeSyncer) Sync(ctx context.Context, files []durability.File) (int, error) {
	s.batches <- len(files)
	select {
	case err := <-s.outcome:
		if err != nil {
			return 0, err
		}
		return len(files), nil
	case <-ctx.Done():
		return 0, proto.Unavailable
	}
}

// holdRenames sends an unsynced commit and a rename for each of three files, and then a chmod as
// operation 7. It returns when their sync has begun.
func (f *fixture) holdRenames() (*pipe, fakeSyncer) {
	syncer := fakeSyncer{make(chan int, 1), make(chan error)}
	f.syncer = syncer
	propose := func(c state.Command) state.Result {
		r, err := f.store.Propose(c)
		if err != nil {
			f.t.Fatal(err)
		}
		return r
	}
	var chain []proto.NodeID
	for i := range byte(3) {
		chain = append(chain, propose(&state.RegisterNode{Instance: [16]byte{i + 1}, Address: fmt.Sprint("node:", i+1)}).Node)
	}
	p := f.connect()
	for i := range uint64(3) {
		name, root := fmt.Append(nil, i), uint64(proto.RootInode)
		ino := propose(&state.Make{Parent: proto.RootInode, Name: name, Mode: posix.TypeRegular | 0o644}).Inode
		chunk := propose(&state.AssignChunks{Inode: ino, Chains: [][]proto.NodeID{chain}}).Chunks[0].ID
		p.in <- &pb.ChangesBehind{First: 2*i + 1, TellReceived: true, Changes: []*pb.ChangeBehind{
			{Kind: pb.ChangeBehind_COMMIT, Inode: uint64(ino), Size: 1, Chunks: []uint64{uint64(chunk)}, Sync: &pb.CommitSync{Unsynced: true}},
			{Kind: pb.ChangeBehind_RENAME, Inode: uint64(ino), Parent: root, Name: name, NewParent: root, NewName: fmt.Append(nil, "new", i)},
		}}
	}
	p.chmod(7, 1)
	if files := <-syncer.batches; files != 3 {
		f.t.Errorf("the first sync covers %d of 3 files", files)
	}
	time.Sleep(time.Second)
	if r := p.last.Load(); r.Received != 7 || r.Durable != 1 {
		f.t.Errorf("during the sync: %v", r)
	}
	return p, syncer
}

func TestRenamesShareOneSync(t *testing.T) {
	withFixture(t, func(f *fixture) {
		_, syncer := f.holdRenames()
		syncer.outcome <- nil
		time.Sleep(time.Second)
		f.wantApplied(7)
		f.store.Read(func(st *state.State) {
			if left := state.UnsyncedOf(st).Inodes(); len(left) > 0 {
				t.Errorf("a power cut could still shorten %v", left)
			}
		})
	})
}

func TestRenameFailsWithItsSync(t *testing.T) {
	withFixture(t, func(f *fixture) {
		p, syncer := f.holdRenames()
		syncer.outcome <- proto.IO
		synctest.Wait()
		if r := p.last.Load(); r.Durable != 1 || r.Failed != 2 || proto.Kind(r.Kind) != proto.IO {
			t.Errorf("after the sync: %v", r)
		}
	})
}

func TestExpiryOfASessionDropsARenameThatCannotBeSynced(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.holdRenames()
		f.sessions.Remove(f.session, 0, 0)
		f.Drain(f.session, true)
		time.Sleep(time.Second)
		f.store.Read(func(st *state.State) {
			if applied := st.Streamed(f.session.ID); applied != 1 {
				t.Errorf("%d operations were applied, want 1", applied)
			}
		})
	})
}

func TestGoodbyeWaitsForAHeldRename(t *testing.T) {
	withFixture(t, func(f *fixture) {
		_, syncer := f.holdRenames()
		f.sessions.Remove(f.session, 0, 0)
		time.AfterFunc(time.Hour, func() { close(syncer.outcome) })
		f.Drain(f.session, false)
		f.wantApplied(7)
	})
}
