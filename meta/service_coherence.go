package meta

import (
	"context"
	"log/slog"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/meta/internal/chain"
	"github.com/distrifs/distrifs/meta/internal/coherence"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/leases"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// coherenceService grants leases and file locks on request.
type coherenceService struct {
	*requests
	locks  *coherence.Locks
	chains *chain.Manager
	log    *slog.Logger
}

// Acquire begins its own request, because it must not release its claim with the reply.
func (s *coherenceService) Acquire(ctx context.Context, req *pb.AcquireRequest) (*pb.AcquireReply, error) {
	r, err := beginRequest(ctx, s.sessions, s.leases, inSession, req.Caller, "acquire a lease on", wire.InodeName(req.Inode))
	if err != nil {
		return nil, err
	}
	defer r.ReleaseAfterReply()
	reply, ino, exclusive := &pb.AcquireReply{}, proto.InodeID(req.Inode), req.Mode == pb.LeaseMode_LEASE_EXCLUSIVE
	switch {
	case !exclusive && req.Mode != pb.LeaseMode_LEASE_SHARED:
		return nil, r.Fail(proto.Invalid, "the mode must be shared or exclusive")
	case req.IfFree:
		if exclusive {
			r.WantExclusive = ino
		}
		if err = r.AdmitRead(ctx, r.readAttr(ino, &reply.Attr)); err == nil && req.Since != nil {
			reply.Changes = s.leases.ChangesSince(ino, req.Since, reply.Attr.Change)
		}
	default:
		r.WillWrite = exclusive
		err = r.Acquire(ctx, exclusive, func(st *state.State) proto.Kind {
			kind := r.readAttr(ino, &reply.Attr)(st)
			if kind == proto.OK && exclusive && !r.Peer.MayWrite(st, ino) {
				return proto.Access
			}
			if r.Chunks = (leases.Span{}); kind == proto.OK && exclusive {
				r.Chunks = leasableChunks(st, reply.Attr, req.Chunks)
			}
			return kind
		})
		if err == nil && exclusive { // truncation by path writes without an open
			s.chains.FenceIfSuspect(ino)
		}
	}
	reply.Grants = r.Grants
	s.addBlockMap(r, reply.Attr)
	return covered(s.footprints, r, reply, err)
}

// leasableChunks returns the chunks that a request names, unless the file cannot have chunk leases.
// A write must clear set-ID bits and capabilities first, which takes the whole file. Below feature
// level 7, the next leader might not know such leases.
func leasableChunks(st *state.State, attr *pb.Attr, wanted *pb.ChunkLease) leases.Span {
	if wanted.GetFirst() >= wanted.GetEnd() || st.FeatureLevel() < proto.FeatureLevel7 ||
		attr.Mode&(posix.TypeMask|posix.SetIDs) != posix.TypeRegular {
		return leases.Span{}
	}
	if _, kind := st.GetXattr(proto.InodeID(attr.Inode), []byte(proto.CapabilityXattr), state.Cred{}); kind != proto.NoAttr {
		return leases.Span{}
	}
	return leases.Span{First: wanted.First, End: wanted.End}
}

func (s *coherenceService) SetLock(ctx context.Context, r *request, req *pb.SetLockRequest) (*pb.SetLockReply, error) {
	queued, delegated, err := s.locks.Set(ctx, &r.Claim, req)
	if req.Lock.GetMode() == 0 {
		s.footprints.Released(r.Session)
	}
	reply := &pb.SetLockReply{Queued: queued, Alone: delegated}
	if queued || err != nil || req.Lock.Mode == 0 {
		return reply, err
	}
	ino := proto.InodeID(req.Lock.Inode)
	if err := r.DowngradeIfReclaimable(ctx, ino); delegated || err != nil {
		return reply, err
	}
	return reply, r.AdmitRead(ctx, r.readAttr(ino, &reply.Attr))
}

func (s *coherenceService) TestLock(ctx context.Context, r *request, req *pb.TestLockRequest) (*pb.TestLockReply, error) {
	return s.locks.Test(ctx, &r.Claim, req.Lock)
}

func (s *coherenceService) HandLocks(ctx context.Context, r *request, req *pb.HandLocksRequest) (*pb.HandLocksReply, error) {
	lost, kind := s.locks.HandOver(ctx, r.Session, req.Locks)
	if lost > 0 {
		s.log.Warn("a client handed over locks that cannot be granted",
			"session", r.Session.ID, "client", r.Session.Client, "locks", lost)
	}
	files := make([]uint64, len(req.Locks))
	for i, lock := range req.Locks {
		files[i] = lock.GetInode()
	}
	r.Give(footprint.Locked, files...)
	return &pb.HandLocksReply{}, r.Fail(kind, "")
}
