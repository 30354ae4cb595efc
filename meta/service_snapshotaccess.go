package meta

import (
	"context"
	"fmt"

	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func (t *term) setSnapshotAccess(ctx context.Context, r *request, req *pb.SetSnapshotAccessRequest) (*pb.SetSnapshotAccessReply, error) {
	if err := r.MayManage(); err != nil {
		return nil, err
	}
	var v state.Volume
	var err error
	reply, isRoot := &pb.SetSnapshotAccessReply{}, true
	if req.Closed {
		v, reply.Made, err = t.manageVolume(ctx, &r.Call, string(req.Path))
	} else {
		v, isRoot, err = t.findVolume(ctx, &r.Call, string(req.Path))
	}
	if err != nil || !isRoot {
		return reply, err
	}
	var closed bool
	if t.store.Read(func(st *state.State) { closed, _ = st.SnapshotAccess(v.ID) }); closed == req.Closed {
		return reply, nil
	}
	if req.Closed { // no lease on a closed inode may outlast the command, not even in a failover
		release, err := t.leases.RevokeAll(ctx, "recall leases")
		if err != nil {
			return nil, r.Wrap(err)
		}
		defer release()
	}
	if _, err := t.store.Propose(&state.SetSnapshotAccess{Volume: v.ID, Closed: req.Closed}); proto.KindOf(err) == proto.NoSpace {
		return nil, r.Fail(proto.NoSpace, fmt.Sprintf("the master's disk is full, or the snapshots of %d volumes are closed", state.MaxClosedVolumes))
	} else if err != nil {
		return nil, r.Wrap(err)
	}
	event.Routine(t.sessionService.cfg.Logger, "snapshot access set", "path", clusterPath(ctx, req), "closed", req.Closed)
	return reply, nil
}
