package meta

import (
	"context"

	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Acquire grants a lease as soon as the conflicting ones are released. With IfFree it recalls
// nothing but exclusive leases, which become shared as for any read, and grants what it can.
func (m *Master) Acquire(ctx context.Context, req *pb.AcquireRequest) (*pb.AcquireReply, error) {
	r, err := m.enter(req.Caller, "acquire a lease on", wire.InodeName(req.Inode))
	if err != nil {
		return nil, err
	}
	defer r.ReleaseAfterReply()
	if err := r.NeedSession(); err != nil {
		return nil, err
	}
	ino, exclusive := proto.InodeID(req.Inode), req.Mode == pb.LeaseMode_LEASE_EXCLUSIVE
	reply := &pb.AcquireReply{}
	read := func(st *state.State) proto.Kind {
		attr, kind := st.Attr(ino)
		r.Cover(ino)
		reply.Attr = wire.Attr(attr)
		return kind
	}
	switch {
	case !exclusive && req.Mode != pb.LeaseMode_LEASE_SHARED:
		return nil, r.Fail(proto.Invalid, "a lease is shared or exclusive")
	case req.IfFree:
		if exclusive {
			r.WantExclusive = ino
		}
		err = r.AdmitRead(ctx, read)
	default:
		err = r.Acquire(ctx, exclusive, read)
		if err == nil && exclusive { // truncation by path writes without an open
			m.chains.FenceIfSuspect(ino)
		}
	}
	reply.Grants = r.Grants
	return reply, err
}
