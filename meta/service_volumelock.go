package meta

import (
	"context"
	"fmt"
	"time"

	"github.com/distrifs/distrifs/meta/internal/access"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// LockVolume makes a volume read-only for all other sessions.
func (s snapshotAdminServer) LockVolume(ctx context.Context, req *pb.LockVolumeRequest) (*pb.LockVolumeReply, error) {
	return serve(ctx, s.master, req, inSession, "lock", pathSubject(ctx, req), (*term).lockVolume)
}

// UnlockVolume ends that.
func (s snapshotAdminServer) UnlockVolume(ctx context.Context, req *pb.UnlockVolumeRequest) (*pb.UnlockVolumeReply, error) {
	return serve(ctx, s.master, req, inSession, "unlock", fmt.Sprint("volume ", req.Volume), (*term).unlockVolume)
}

func (t *term) lockVolume(ctx context.Context, r *request, req *pb.LockVolumeRequest) (*pb.LockVolumeReply, error) {
	if err := t.mayManage(r); err != nil {
		return nil, err
	}
	v, isRoot, err := t.findVolume(ctx, r, string(req.Path))
	if err != nil {
		return nil, err
	}
	if !isRoot {
		return nil, r.Fail(proto.Invalid, "it is not a volume")
	}
	var target *state.Mirror
	var locks []state.SetVolumeLock
	if t.store.Read(func(st *state.State) { target, locks = st.TargetAround(v.ID), st.VolumeLocks() }); target != nil && !(req.Mirror && target.Volume == v.ID) {
		return nil, r.Fail(proto.ReadOnly, "it belongs to the target of a mirror; promote that first")
	}
	for _, l := range locks {
		if l.Volume == v.ID { // a holder that died with the last leader then expires after one lease time
			t.sessions.AwaitSession(l.Session)
		}
	}
	return &pb.LockVolumeReply{Volume: v.ID}, r.named(t.snapshots.Lock(ctx, v.ID, r.Session.ID))
}

func (t *term) unlockVolume(_ context.Context, r *request, req *pb.UnlockVolumeRequest) (*pb.UnlockVolumeReply, error) {
	return &pb.UnlockVolumeReply{}, r.Wrap(t.snapshots.Unlock(req.Volume, r.Session.ID))
}

// overdueLockHolders lists the sessions that keep a volume read-only although their leases have run
// out. One without leases sends keepalives too rarely to be judged so.
func (s *sessionService) overdueLockHolders(lease time.Duration) (overdue []*session.Session) {
	var locks []state.SetVolumeLock
	s.store.Read(func(st *state.State) { locks = st.VolumeLocks() })
	for _, l := range locks {
		if holder := s.sessions.Unrenewed(l.Session, lease); holder != nil && holder.UsesLeases() {
			overdue = append(overdue, holder)
		}
	}
	return overdue
}

// protectLocked tells a caller that the chunks of a volume that it is locked out of are shared. It
// then gets no token to write, and must ask for a copy, which is refused. A location that was
// checked before the lock has an old fence number.
func (t *term) protectLocked(req, reply any) {
	if t.fence.Limits() == nil { // nothing has ever been locked
		return
	}
	access.EachFile(req, reply, func(inode uint64, locations []*pb.ChunkLocation) {
		var locked bool
		t.store.Read(func(st *state.State) { locked = st.LockedAgainst(proto.InodeID(inode), sessionOf(req)) })
		for _, l := range locations {
			l.Shared = l.Shared || locked
		}
	})
}
