package meta

import (
	"context"
	"log/slog"
	"slices"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/meta/internal/coherence"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// coherenceService grants leases and file locks on request.
type coherenceService struct {
	*requests
	*locator
	locks *coherence.Locks
	log   *slog.Logger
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
		if exclusive {
			r.WhileQueued = func() { s.footprints.ExpectWriter(r.Session, ino) }
		}
		r.WillWrite = exclusive
		var reflinked bool
		check := func(st *state.State) proto.Kind {
			kind := r.readAttr(ino, &reply.Attr)(st)
			if kind == proto.OK && exclusive && !r.Peer.MayWrite(st, ino) {
				return proto.Access
			}
			if reflinked = exclusive && state.UnannouncedReflink(st, ino) && !r.LockedOut(st, ino); reflinked {
				return proto.Unavailable
			}
			if r.Write = (coherence.Write{}); kind == proto.OK && exclusive && reply.Attr.Flags == 0 && allowsRangeLeases(st, reply.Attr) {
				r.Write = coherence.WriteOf(req, reply.Attr.Size)
			}
			return kind
		}
		if err = r.Acquire(ctx, exclusive, check); reflinked {
			if err = r.AnnounceReflink(ctx, ino); err == nil {
				r.Grants = nil // they were recalled
				err = r.Acquire(ctx, exclusive, check)
			}
		}
		if err == nil && exclusive { // truncation by path writes without an open
			s.chains.FenceIfSuspect(ino)
		}
	}
	if reply.Grants = r.Grants; err == nil {
		reply.Chunk = s.locateNext(req, reply)
	}
	s.addBlockMap(r, reply.Attr)
	return covered(s.footprints, r, reply, err)
}

// locateNext locates the chunk that the caller of Acquire is about to use, or returns nil. That saves a
// round trip, for which the clients that share the file would wait too. It follows FenceIfSuspect.
func (s *coherenceService) locateNext(req *pb.AcquireRequest, reply *pb.AcquireReply) *pb.ChunkLocation {
	ino, modified := proto.InodeID(req.Inode), reply.Changes.GetModified()
	switch {
	case !req.IfFree && slices.Contains(reply.Grants.GetExclusive(), req.Inode):
		if req.Write != nil {
			return s.locateAt(ino, req.Write.Start)
		}
		return s.locateAt(ino, reply.Attr.Size)
	case len(modified) > 0:
		return s.locateAt(ino, modified[0].Start)
	}
	return nil
}

func (s *coherenceService) locateAt(ino proto.InodeID, offset uint64) (location *pb.ChunkLocation) {
	s.store.Read(func(st *state.State) {
		st.FileChunks(ino, offset/uint64(s.cluster.ChunkSize), 1, func(c state.Chunk) bool {
			if c.Committed && !c.Coded() {
				location = s.locateIntact(c)
			}
			return false
		})
	})
	return location
}

// allowsRangeLeases reports whether a file has neither set-ID bits nor capabilities. A write must clear
// those first, which takes the whole file.
func allowsRangeLeases(st *state.State, attr *pb.Attr) bool {
	if attr.Mode&(posix.TypeMask|posix.SetIDs) != posix.TypeRegular {
		return false
	}
	_, kind := st.GetXattr(proto.InodeID(attr.Inode), []byte(proto.CapabilityXattr), state.Cred{})
	return kind == proto.NoAttr
}

func (s *coherenceService) SetLock(ctx context.Context, r *request, req *pb.SetLockRequest) (*pb.SetLockReply, error) {
	ino := proto.InodeID(req.Lock.GetInode())
	wantsLease := req.Lease && req.Lock.GetMode() == pb.LockMode_LOCK_EXCLUSIVE && s.sessions.HasWritable(r.Session, ino)
	if wantsLease && s.locks.Unused(ino) { // one recall then serves the lock and the lease
		if reply := s.leaseForLock(ctx, r, ino); reply != nil && s.locks.Delegable(&r.Claim, ino) {
			reply.Alone = true
			return reply, nil
		}
	}
	queued, delegated, err := s.locks.Set(ctx, &r.Claim, req)
	if req.Lock.GetMode() == 0 {
		s.footprints.Released(r.Session)
	}
	reply := &pb.SetLockReply{Queued: queued, Alone: delegated}
	if queued {
		reply.Holder = s.locks.Holder(&r.Claim, req.Lock)
	}
	if queued || err != nil || req.Lock.Mode == 0 {
		return reply, err
	}
	if err := r.DowngradeIfMustAsk(ctx, ino); delegated || err != nil {
		return reply, err
	}
	reply.Peers = s.locks.Peers(r.Session, ino)
	if wantsLease {
		if leased := s.leaseForLock(ctx, r, ino); leased != nil {
			leased.Peers = reply.Peers
			return leased, nil
		}
	}
	return reply, r.AdmitRead(ctx, r.readAttr(ino, &reply.Attr))
}

// leaseForLock acquires the exclusive lease for a lock's holder. It returns nil if that fails, which
// must not fail the lock.
func (s *coherenceService) leaseForLock(ctx context.Context, r *request, ino proto.InodeID) *pb.SetLockReply {
	reply := &pb.SetLockReply{}
	err := r.Acquire(ctx, true, func(st *state.State) proto.Kind {
		attr, kind := st.Attr(ino)
		if kind != proto.OK || !isRegular(&attr) || !r.Peer.MayWrite(st, ino) || r.MustAsk(st, ino) {
			return proto.Access
		}
		r.Cover(ino)
		reply.Attr, reply.First = wire.Attr(attr), s.locateFirst(st, &attr)
		return proto.OK
	})
	if r.NeedLength = false; err != nil {
		r.Release()
		return nil
	}
	reply.Grants = r.Grants
	s.addBlockMap(r, reply.Attr)
	return reply
}

func (s *coherenceService) TestLock(ctx context.Context, r *request, req *pb.TestLockRequest) (*pb.TestLockReply, error) {
	return s.locks.Test(ctx, &r.Claim, req.Lock)
}

func (s *coherenceService) HandLocks(ctx context.Context, r *request, req *pb.HandLocksRequest) (*pb.HandLocksReply, error) {
	lost, kind := s.locks.HandOver(ctx, r.Session, req.Locks)
	if lost > 0 {
		s.log.WarnContext(event.Says("{client} has lost {locks} of the locks of session {session}"),
			"a client handed over locks that cannot be granted",
			"session", r.Session.ID, "client", r.Session.Client, "locks", lost)
	}
	files := make([]uint64, len(req.Locks))
	for i, lock := range req.Locks {
		files[i] = lock.GetInode()
	}
	r.Give(footprint.Locked, files...)
	return &pb.HandLocksReply{}, r.Fail(kind, "")
}
