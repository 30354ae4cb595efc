package meta

import (
	"context"
	"fmt"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/meta/internal/snapshot"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func (t *term) buildSnapshots(cfg *Config) {
	t.snapshots = snapshot.New(snapshot.Config{
		Store: t.store, Tasks: t.tasks, Leases: t.leases, Fence: t.fence, Log: cfg.Logger, Now: cfg.Now,
		IsLive: t.sessions.IsLive, SecureUnfenced: t.chains.SecureUnfenced,
		PathOf: func(volume uint32) string { return t.volumes.Path(volume, nil) },
		MayChange: func(ctx context.Context) error {
			if err := t.freshness.Await(ctx); err != nil {
				return err
			}
			return t.reconciler.Check(proto.Busy)
		},
	})
}

// snapshotVolume is manageVolume, but makes no volume if no snapshot could be taken of it.
func (t *term) snapshotVolume(ctx context.Context, r *request, path []byte) (v state.Volume, made bool, err error) {
	if err := t.fence.CheckPeers(); err != nil {
		return v, false, r.Named(err)
	}
	return t.manageVolume(ctx, &r.Call, string(path))
}

func (t *term) createSnapshot(ctx context.Context, r *request, req *pb.CreateSnapshotRequest) (*pb.CreateSnapshotReply, error) {
	if err := t.mayManage(&r.Call); err != nil {
		return nil, err
	}
	id, err := uuid.Parse(req.Uuid)
	if err != nil || id == uuid.Nil {
		return nil, r.Fail(proto.Invalid, "the request needs a UUID")
	}
	if err := state.CheckSnapshotName(req.Name); err != nil {
		return nil, r.Fail(proto.Invalid, err.Error())
	}
	v, made, err := t.snapshotVolume(ctx, r, req.Path)
	if err == nil {
		err = r.Named(t.snapshots.CheckUnlocked(v.ID, r.SessionID()))
	}
	if err != nil {
		return nil, err
	}
	reply, err := t.snapshots.Create(ctx, v.ID, req.Name, id, r.SessionID())
	if err != nil {
		return nil, r.Named(err)
	}
	reply.Made = made
	return reply, nil
}

func (t *term) deleteSnapshot(ctx context.Context, r *request, req *pb.DeleteSnapshotRequest) (*pb.DeleteSnapshotReply, error) {
	if err := t.mayManage(&r.Call); err != nil {
		return nil, err
	}
	v, isRoot, err := t.findVolume(ctx, &r.Call, string(req.Path))
	if err == nil && isRoot {
		err = r.Named(t.snapshots.CheckUnlocked(v.ID, r.SessionID()))
	}
	if err == nil && isRoot {
		err = r.Named(t.snapshots.Delete(ctx, v.ID, proto.SnapshotID(req.Id)))
	}
	return &pb.DeleteSnapshotReply{}, err
}

func (t *term) listSnapshots(ctx context.Context, r *request, req *pb.ListSnapshotsRequest) (*pb.ListSnapshotsReply, error) {
	v, isRoot, err := t.findVolume(ctx, &r.Call, string(req.Path))
	if err != nil {
		return nil, err
	}
	var closed, above bool
	if t.store.Read(func(st *state.State) { closed, above = st.SnapshotAccess(v.ID) }); !isRoot {
		return &pb.ListSnapshotsReply{ClosedAbove: closed || above}, nil
	}
	reply, err := t.snapshots.List(ctx, v.ID, req)
	if err != nil {
		return nil, r.Named(err)
	}
	reply.Closed, reply.ClosedAbove = closed, above
	return reply, nil
}

func (t *term) setSchedule(ctx context.Context, r *request, req *pb.SetScheduleRequest) (*pb.SetScheduleReply, error) {
	if err := t.mayManage(&r.Call); err != nil {
		return nil, err
	}
	if req.EverySeconds == 0 {
		return nil, r.Fail(proto.Invalid, "a schedule needs an interval")
	}
	if req.Keep >= state.MaxVolumeSnapshots {
		return nil, r.Fail(proto.Invalid, fmt.Sprintf("a schedule can keep at most %d snapshots", state.MaxVolumeSnapshots-1))
	}
	var v state.Volume
	var err error
	reply, isRoot := &pb.SetScheduleReply{}, true
	if req.Keep > 0 {
		v, reply.Made, err = t.snapshotVolume(ctx, r, req.Path)
	} else {
		v, isRoot, err = t.findVolume(ctx, &r.Call, string(req.Path))
	}
	if err != nil || !isRoot {
		return reply, err
	}
	return reply, r.Named(t.snapshots.SetSchedule(state.SetSchedule{Volume: v.ID, Seconds: req.EverySeconds, Keep: req.Keep}))
}
