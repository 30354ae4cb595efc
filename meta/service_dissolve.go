package meta

import (
	"context"
	"fmt"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// obstacles words the refusals of a dissolution.
var obstacles = map[state.Obstacle]string{
	state.InMirror:        "it is part of a mirror; end that with 'distrifs mirror forget', or for a target 'distrifs mirror promote'",
	state.Locked:          "it is being restored or cloned",
	state.HasSnapshots:    "it has snapshots; delete them first",
	state.SnapshotsClosed: "its files are closed to users in all snapshots; open them with 'distrifs snapshot access --users=read' first",
}

func (t *term) dissolveVolume(ctx context.Context, r *request, req *pb.DissolveVolumeRequest) (*pb.DissolveVolumeReply, error) {
	if err := r.MayManage(); err != nil {
		return nil, err
	}
	v, isRoot, err := t.findVolume(ctx, &r.Call, string(req.Path))
	if err != nil || !isRoot {
		return &pb.DissolveVolumeReply{}, err
	}
	reply, err := t.checkDissolution(r, v, req.DryRun)
	if err != nil || req.DryRun {
		return reply, err
	}
	// Clients decide by cached volume ids whether a link or rename can be written back later.
	release, err := t.leases.RevokeAll(ctx, "recall leases")
	if err != nil {
		return nil, r.Wrap(err)
	}
	defer release()
	switch result, err := t.store.Propose(&state.DissolveVolume{Volume: v.ID}); result.Kind {
	case proto.TooBig:
		return nil, r.Fail(proto.TooBig, fmt.Sprintf("it holds more than %d files", state.MaxVolumeInodes))
	case proto.Busy, proto.NotFound:
		return nil, r.Fail(proto.Unavailable, "the volume has changed meanwhile; try again")
	default:
		return reply, r.Wrap(err)
	}
}

// checkDissolution returns what would end with a volume. A token that is made meanwhile gives
// access to nothing, because no file is in its volume afterwards.
func (t *term) checkDissolution(r *request, v state.Volume, dryRun bool) (*pb.DissolveVolumeReply, error) {
	if v.ID == 0 {
		return nil, r.Fail(proto.Invalid, "the root is always a volume")
	}
	if user := t.security.Exporter(v.ID); user != "" {
		return nil, r.Fail(proto.NotPermitted, "it is the export of "+user+"; revoke that first")
	}
	reply := &pb.DissolveVolumeReply{WasVolume: true}
	var obstacle state.Obstacle
	t.store.Read(func(st *state.State) {
		for range st.QuotasOf(v.ID) {
			reply.Quotas++
		}
		own, _ := st.TrashSetting(v.ID)
		around, _ := st.TrashSetting(v.Parent)
		obstacle, reply.Schedules, reply.Trash = st.Indissoluble(v.ID), uint32(len(st.SchedulesOf(v.ID))), own != around
	})
	switch obstacle {
	case state.NoObstacle:
		return reply, nil
	case state.FreeingSnapshots:
		if dryRun { // that ends by itself
			return reply, nil
		}
		return nil, r.Fail(proto.Unavailable, "its deleted snapshots are still being freed; try again")
	}
	return nil, r.Fail(proto.NotPermitted, obstacles[obstacle])
}

func describeDissolution(c auditedCall, req *pb.DissolveVolumeRequest) action {
	if reply, _ := c.reply.(*pb.DissolveVolumeReply); req.DryRun || reply != nil && !reply.WasVolume {
		return action{}
	}
	return action{"dissolve", "dissolved", "the volume " + c.path()}
}
