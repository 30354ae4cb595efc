package metacache

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/writeback"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/invariant/invarianttest"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	leaseTime = 8 * time.Second
	doubtTime = 2 * time.Second
)

func TestMain(m *testing.M) { invarianttest.Main(m) }

var root fstypes.Cred

// fixture is a Cache with fakes of all its collaborators, in fake time.
type fixture struct {
	*Cache
	t *testing.T
	fakes
}

type fakes struct {
	acquire func(ctx context.Context, ino proto.InodeID) (*pb.AcquireReply, error)
	reserve chan *pb.ReserveReply

	revokeHangs bool
	flushing    chan struct{} // holds up WriteBack unless it is nil

	mu         sync.Mutex
	calls      []string // of those that a recall makes, in order
	unreserved []proto.InodeID
	ops        []*pb.ChangeBehind
	locks      []*pb.Lock
	full       bool
	dirty      bool
}

func (f *fakes) log(call string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.calls = append(f.calls, call)
}

func (f *fakes) Acquire(ctx context.Context, ino proto.InodeID, _ pb.LeaseMode) (*pb.AcquireReply, error) {
	return f.acquire(ctx, ino)
}

func (f *fakes) AcquireRange(ctx context.Context, req *pb.AcquireRequest) (*pb.AcquireReply, error) {
	return f.acquire(ctx, proto.InodeID(req.Inode))
}

func (f *fakes) HandLocks(context.Context, proto.SessionID, proto.InodeID, []*pb.Lock) error {
	f.log("hand locks")
	return nil
}

func (f *fakes) Reserve(ctx context.Context, _ *pb.ReserveRequest) (*pb.ReserveReply, error) {
	select {
	case reply := <-f.reserve:
		return reply, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (f *fakes) Closed(ino proto.InodeID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.unreserved = append(f.unreserved, ino)
}

func (f *fakes) AwaitReturned(context.Context) error {
	f.log("await returned")
	return nil
}

func (f *fakes) EndKept(proto.InodeID) bool      { return false }
func (f *fakes) IsOpen(proto.InodeID) bool       { return false }
func (f *fakes) SendReturned()                   {}
func (f *fakes) Relocate(proto.InodeID)          { f.log("relocate") }
func (f *fakes) HasDirtyData(proto.InodeID) bool { return f.dirty }
func (f *fakes) InUse(proto.InodeID) bool        { return false }
func (f *fakes) Deleted(proto.InodeID)           { f.log("deleted") }
func (f *fakes) HasRoom() bool                   { return !f.full }
func (f *fakes) MasterFull() bool                { return false }
func (f *fakes) Drain(context.Context) error     { f.log("drain"); return nil }

func (f *fakes) Expire() ([]*pb.ChangeBehind, uint64) { return f.ops, 0 }

func (f *fakes) Append(op *pb.ChangeBehind, _ writeback.Changes) writeback.Mark {
	f.ops = append(f.ops, op)
	return writeback.Mark{}
}

func (f *fakes) Decide(proto.InodeID, fstypes.Lock, bool) (bool, error) {
	f.locks = append(f.locks, &pb.Lock{})
	return true, nil
}

func (f *fakes) Test(proto.InodeID, fstypes.Lock) (fstypes.Lock, bool) { return fstypes.Lock{}, false }
func (f *fakes) CanDelegate(proto.InodeID) bool                        { return true }
func (f *fakes) Of(proto.InodeID) []*pb.Lock                           { return f.locks }

func (f *fakes) AwaitEntries(context.Context, proto.InodeID) {}
func (f *fakes) DropAttrs(proto.InodeID) bool                { return true }
func (f *fakes) DropPages(proto.InodeID)                     {}
func (f *fakes) DropNames(_ proto.InodeID, names []string)   { f.log("drop " + names[0]) }
func (f *fakes) Discard(context.Context, proto.InodeID)      { f.log("discard") }

func (f *fakes) WriteBack(proto.InodeID) {
	if f.log("write back"); f.flushing != nil {
		<-f.flushing
	}
}

func (f *fakes) Revoke(ctx context.Context, _ proto.InodeID, _ <-chan struct{}) func() {
	if f.log("revoke"); f.revokeHangs {
		<-ctx.Done()
	}
	return func() { f.log("resume") }
}

func run(t *testing.T, test func(f *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{t: t}
		f.fakes.reserve = make(chan *pb.ReserveReply)
		f.Cache = New(t.Context(), Config{
			Leases: true, WriteBack: true, MaxLeases: 64, AcquireTimeout: time.Minute, DoubtTime: doubtTime,
			Master: &f.fakes, Queue: &f.fakes, Locks: &f.fakes,
			Now: time.Now, Go: func(task func()) { go task() },
		})
		go f.Run(&f.fakes)
		f.AttachKernel(&f.fakes)
		f.welcome(1, false)
		test(f)
	})
}

func (f *fixture) welcome(epoch uint64, resumed bool) {
	f.Established(&pb.Welcome{Session: 1, Epoch: epoch, LeaseMs: uint32(leaseTime.Milliseconds())}, boottime.Now(), resumed)
}

func file(ino proto.InodeID) fstypes.Attr {
	return fstypes.Attr{Inode: ino, Mode: posix.TypeRegular | 0o644, Nlink: 1, Change: 1, Plain: true}
}

func dir(ino proto.InodeID) fstypes.Attr {
	return fstypes.Attr{Inode: ino, Mode: posix.TypeDir | 0o755, Nlink: 2, Change: 1, Plain: true}
}

// give delivers a reply with a lease and attributes.
func (f *fixture) give(mode pb.LeaseMode, attr fstypes.Attr) Reply {
	g := &pb.Grants{Shared: []uint64{uint64(attr.Inode)}}
	if mode == exclusive {
		g.Shared, g.Exclusive = nil, g.Shared
	}
	reply := f.Admit(f.Begin(), g)
	reply.PutAttr(&attr)
	return reply
}

// ownDir delivers an empty directory with an exclusive lease, and stocks the pool from inode 100.
func (f *fixture) ownDir(attr fstypes.Attr) {
	f.give(exclusive, attr).PutPage(attr.Inode, 0, &pb.ReadDirReply{Change: 1, End: true}, nil)
	for ino := range proto.InodeID(20) {
		f.pool.others = append(f.pool.others, reserved{ino: 100*attr.Inode + ino})
	}
}

func (f *fixture) create(cred fstypes.Cred, key Key, mode uint32) proto.InodeID {
	f.t.Helper()
	made, _, ok := f.Create(cred, key, Node{Mode: mode})
	if !ok {
		f.t.Fatalf("%v was not created locally", key)
	}
	return made.Attr.Inode
}

func (f *fixture) recall(keep pb.LeaseMode, ino proto.InodeID) {
	f.Recall(&pb.Recall{Number: 1, Keep: keep, Inodes: []uint64{uint64(ino)}})
	synctest.Wait()
}

func (f *fixture) wantCalls(want ...string) {
	f.t.Helper()
	synctest.Wait()
	f.fakes.mu.Lock()
	defer f.fakes.mu.Unlock()
	if !slices.Equal(f.calls, want) {
		f.t.Errorf("calls %q, want %q", f.calls, want)
	}
	f.calls = nil
}

func (f *fixture) hasAttr(ino proto.InodeID) bool {
	_, ok := f.Attr(ino)
	return ok
}

func (f *fakes) TakeLease(attr fstypes.Attr, _ *pb.ChunkLocation, admit func(*fstypes.Attr)) {
	admit(&attr)
}
