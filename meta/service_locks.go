package meta

import (
	"context"

	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The calls about locks. None of them waits: who has to is told to ask again.

// SetLock sets, queues for, or takes off a lock. The answer's attributes show whatever
// a holder before committed before it unlocked.
func (m *Master) SetLock(ctx context.Context, req *pb.SetLockRequest) (*pb.SetLockReply, error) {
	r, err := m.enterChange(ctx, req.Caller, "lock", wire.InodeName(req.Lock.GetInode()))
	if err != nil {
		return nil, err
	}
	defer r.end()
	queued, delegated, err := m.locks.Set(ctx, &r.Claim, req)
	reply := &pb.SetLockReply{Queued: queued, Alone: delegated}
	if queued || delegated || err != nil || req.Lock.Mode == 0 {
		return reply, err
	}
	ino := proto.InodeID(req.Lock.Inode)
	err = r.AdmitRead(ctx, func(st *state.State) proto.Kind {
		attr, kind := st.Attr(ino)
		r.Cover(ino)
		reply.Attr = wire.Attr(attr)
		return kind
	})
	return reply, err
}

// TestLock finds a lock that conflicts with the given one, or what its owner holds.
func (m *Master) TestLock(ctx context.Context, req *pb.TestLockRequest) (*pb.TestLockReply, error) {
	r, err := m.enter(req.Caller, "test lock", wire.InodeName(req.Lock.GetInode()))
	if err != nil {
		return nil, err
	}
	defer r.end()
	if err := r.NeedSession(); err != nil {
		return nil, err
	}
	return m.locks.Test(ctx, &r.Claim, req.Lock)
}

// HandLocks takes over the locks that were delegated to a client.
func (m *Master) HandLocks(ctx context.Context, req *pb.HandLocksRequest) (*pb.HandLocksReply, error) {
	r, err := m.enter(req.Caller, "hand over locks", "")
	if err != nil {
		return nil, err
	}
	if err := r.NeedSession(); err != nil {
		return nil, err
	}
	lost, kind := m.locks.HandOver(ctx, r.Session, req.Locks)
	if lost > 0 {
		m.log.Warn("a client handed over locks that cannot be granted", "session", r.Session.ID, "client", r.Session.Client, "locks", lost)
	}
	return &pb.HandLocksReply{}, r.Fail(kind, "")
}
