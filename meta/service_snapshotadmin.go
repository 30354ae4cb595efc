package meta

import (
	"context"
	"fmt"
	"path"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/meta/internal/quota"
	"github.com/distrifs/distrifs/meta/internal/snapshot"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func (t *term) buildSnapshots(cfg *Config) {
	t.snapshots = snapshot.New(snapshot.Config{
		Store: t.store, Tasks: t.tasks, Leases: t.leases, Fence: t.fence, Log: cfg.Logger, Now: cfg.Now, Ages: t.aging.Ages,
		IsLive: t.sessions.IsLive, SecureUnfenced: t.chains.SecureUnfenced, CheckQuota: t.quotas.CheckSnapshot,
		ResolveLosses: t.durability.ResolveAll,
		PathOf:        func(volume uint32) string { return t.volumes.Path(volume, nil) },
		MayChange: func(ctx context.Context) error {
			if err := t.freshness.Await(ctx); err != nil {
				return err
			}
			return t.reconciler.Check(proto.Busy)
		},
	})
}

func (t *term) createSnapshot(ctx context.Context, r *request, req *pb.CreateSnapshotRequest) (*pb.CreateSnapshotReply, error) {
	if err := r.MayManage(); err != nil {
		return nil, err
	}
	id, err := uuid.Parse(req.Uuid)
	if err != nil || id == uuid.Nil {
		return nil, r.Fail(proto.Invalid, "the request needs a UUID")
	}
	if err := state.CheckSnapshotName(req.Name); err != nil {
		return nil, r.Fail(proto.Invalid, err.Error())
	}
	v, made, err := t.manageVolume(ctx, &r.Call, string(req.Path))
	if err == nil {
		noteOf(ctx).byMirror = t.snapshots.IsMirrorWork(v.ID, req.Name, r.SessionID())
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
	if err := r.MayManage(); err != nil {
		return nil, err
	}
	v, isRoot, err := t.findVolume(ctx, &r.Call, string(req.Path))
	if err == nil && isRoot {
		name := t.snapshots.NameOf(v.ID, proto.SnapshotID(req.Id))
		*noteOf(ctx) = auditNote{snapshot: name, byMirror: t.snapshots.IsMirrorWork(v.ID, name, r.SessionID())}
		err = r.Named(t.snapshots.CheckUnlocked(v.ID, r.SessionID()))
	}
	if err == nil && isRoot {
		err = r.Named(t.snapshots.Delete(ctx, v.ID, proto.SnapshotID(req.Id)))
	}
	return &pb.DeleteSnapshotReply{}, err
}

func (t *term) listSnapshots(ctx context.Context, r *request, req *pb.ListSnapshotsRequest) (*pb.ListSnapshotsReply, error) {
	dir, err := t.findDirectory(ctx, sessionless(&r.Call), r.Peer.Root(), string(req.Path))
	if err != nil {
		return nil, err
	}
	return t.describeSnapshots(ctx, r, dir.Inode, req)
}

func (t *term) describeSnapshots(ctx context.Context, r *request, dir proto.InodeID, req *pb.ListSnapshotsRequest) (_ *pb.ListSnapshotsReply, err error) {
	var v state.Volume
	var exists, closed, above bool
	t.store.Read(func(st *state.State) {
		v, exists = st.VolumeOf(dir)
		closed, above = st.SnapshotAccess(v.ID)
	})
	if !exists {
		return nil, r.Fail(proto.NotFound, "")
	}
	reply := &pb.ListSnapshotsReply{ClosedAbove: closed || above}
	if v.Root == dir {
		if reply, err = t.snapshots.List(ctx, v.ID, req); err != nil {
			return nil, r.Named(err)
		}
		reply.Closed, reply.ClosedAbove = closed, above
	}
	if len(reply.Snapshots) == 0 && req.After == 0 {
		t.addCopies(r, dir, reply)
	}
	return reply, nil
}

// maxCopyBytes bounds the names and paths of the copies in a reply.
const maxCopyBytes = 1 << 20

// addCopies lists a directory's copies in the snapshots of the volumes around it, within the export.
func (t *term) addCopies(r *request, dir proto.InodeID, reply *pb.ListSnapshotsReply) {
	var around []proto.SnapshotID
	t.store.Read(func(st *state.State) {
		own, exists := st.VolumeOf(dir)
		for _, info := range st.Snapshots() {
			if exists && st.Encloses(info.Volume, own.ID) && st.Encloses(r.Peer.Export.GetVolume(), info.Volume) {
				around = append(around, info.ID)
			}
		}
	})
	size := 0
	for _, id := range slices.Backward(around) {
		t.store.Read(func(st *state.State) {
			info, exists := st.SnapshotByID(id)
			if _, kind := st.Parent(dir); kind != proto.OK || !exists || info.Phase != state.SnapshotReady {
				return
			}
			below, ok := st.CopyOf(dir, info, r.Cred)
			if !ok {
				return
			}
			name := path.Join(quota.PathOf(st, info.Volume, r.Peer.Export), proto.SnapshotDir, info.Name, below)
			if size += len(info.Name) + len(name); size > maxCopyBytes {
				reply.OmittedCopies++
				return
			}
			taken := time.Unix(info.Time.Sec, int64(info.Time.Nsec))
			reply.Copies = append(reply.Copies, &pb.DirectoryCopy{Snapshot: info.Name, UnixNs: taken.UnixNano(), Path: []byte(name)})
		})
	}
	slices.Reverse(reply.Copies)
}

// markFeatures spares a client that wants all snapshots or mirrors a call for every volume.
func (t *term) markFeatures(volumes []*pb.VolumeInfo) {
	snapshots, mirrors := state.VolumeSet{}, state.VolumeSet{}
	t.store.Read(func(st *state.State) {
		for _, info := range st.Snapshots() {
			snapshots[info.Volume] = snapshots[info.Volume] || info.Phase == state.SnapshotReady
		}
		for _, m := range st.Mirrors() {
			mirrors[m.Volume] = true
		}
		for _, v := range volumes {
			v.Features = &pb.VolumeFeatures{Snapshots: snapshots[v.Id], Schedules: len(st.SchedulesOf(v.Id)) > 0, Mirrors: mirrors[v.Id]}
		}
	})
}

func (t *term) setSchedule(ctx context.Context, r *request, req *pb.SetScheduleRequest) (*pb.SetScheduleReply, error) {
	if err := r.MayManage(); err != nil {
		return nil, err
	}
	return t.logSchedule(ctx, r, req.Path, state.SetSchedule{Seconds: req.EverySeconds, Keep: req.Keep}, true)
}

func (t *term) setScheduleAt(ctx context.Context, r *request, req *pb.SetScheduleAtRequest) (_ *pb.SetScheduleReply, err error) {
	if err := r.MayManage(); err != nil {
		return nil, err
	}
	rule := state.SetSchedule{Seconds: req.Rule.GetEverySeconds(), Keep: req.Rule.GetKeep()}
	if req.Rule.GetAt() != "" || req.Rule.GetZone() != "" {
		if rule, err = snapshot.WithTimeOfDay(rule, req.Rule.At, req.Rule.Zone); err != nil {
			return nil, r.Named(err)
		}
	}
	return t.logSchedule(ctx, r, req.Path, rule, false)
}

// logSchedule completes a rule with the volume at a path, and with keepTime from the rule it
// replaces.
func (t *term) logSchedule(ctx context.Context, r *request, path []byte, rule state.SetSchedule, keepTime bool) (*pb.SetScheduleReply, error) {
	if rule.Seconds == 0 {
		return nil, r.Fail(proto.Invalid, "a schedule needs an interval")
	}
	if rule.Keep >= state.MaxVolumeSnapshots {
		return nil, r.Fail(proto.Invalid, fmt.Sprintf("a schedule can keep at most %d snapshots", state.MaxVolumeSnapshots-1))
	}
	var v state.Volume
	var err error
	reply, isRoot := &pb.SetScheduleReply{}, true
	if rule.Keep > 0 {
		v, reply.Made, err = t.manageVolume(ctx, &r.Call, string(path))
	} else {
		v, isRoot, err = t.findVolume(ctx, &r.Call, string(path))
	}
	if err != nil || !isRoot {
		return reply, err
	}
	rule.Volume = v.ID
	t.store.Read(func(st *state.State) {
		for _, old := range st.SchedulesOf(v.ID) {
			if keepTime && old.Seconds == rule.Seconds {
				rule.Minute, rule.Zone = old.Minute, old.Zone
			}
		}
	})
	return reply, r.Named(t.snapshots.SetSchedule(rule))
}
