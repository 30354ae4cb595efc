package meta

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func (t *term) lockVolume(ctx context.Context, r *request, req *pb.LockVolumeRequest) (*pb.LockVolumeReply, error) {
	if err := r.MayManage(); err != nil {
		return nil, err
	}
	v, isRoot, err := t.findVolume(ctx, &r.Call, string(req.Path))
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
	noteOf(ctx).byMirror = target != nil // each run locks it; a change of role has an event of its own
	for _, l := range locks {
		if l.Volume == v.ID { // a holder that died with the last leader then expires after one lease time
			t.sessions.AwaitSession(l.Session)
		}
	}
	return &pb.LockVolumeReply{Volume: v.ID}, r.Named(t.snapshots.Lock(ctx, v.ID, r.Session.ID))
}

func (t *term) unlockVolume(ctx context.Context, r *request, req *pb.UnlockVolumeRequest) (*pb.UnlockVolumeReply, error) {
	noteOf(ctx).byMirror = t.snapshots.IsMirrorWork(req.Volume, "", r.Session.ID)
	held, err := t.snapshots.Unlock(req.Volume, r.Session.ID)
	return &pb.UnlockVolumeReply{NotHeld: !held}, r.Wrap(err)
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
