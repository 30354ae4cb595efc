package meta

import (
	"context"
	"slices"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func (t *term) checkQuotas(ctx context.Context, r *request, req *pb.CheckQuotasRequest) (*pb.CheckQuotasReply, error) {
	if err := r.MayManage(); err != nil {
		return nil, err
	}
	v, _, err := t.findVolume(ctx, &r.Call, string(req.Path))
	if err != nil {
		return nil, err
	}
	var outside bool
	t.store.Read(func(st *state.State) {
		outside = slices.ContainsFunc(req.Changes, func(c *pb.UsageChange) bool {
			_, exists := st.Volume(c.Volume)
			return !exists || !st.Encloses(v.ID, c.Volume)
		})
	})
	if outside {
		return nil, r.Fail(proto.Invalid, "a change is not in its volume")
	}
	if err := t.quotas.CheckSnapshot(ctx, v.ID); err != nil { // a restore begins with one
		return nil, r.Named(err)
	}
	return &pb.CheckQuotasReply{}, t.quotas.CheckChanges(ctx, &r.Call, req.Changes, r.Peer.Export)
}

func (t *term) copyPolicy(ctx context.Context, r *request, req *pb.CopyPolicyRequest) (*pb.CopyPolicyReply, error) {
	if err := r.MayManage(); err != nil {
		return nil, err
	}
	if r.Peer.Squashed() {
		return nil, r.Fail(proto.NotPermitted, "these credentials squash root")
	}
	return &pb.CopyPolicyReply{}, r.Named(t.policies.Copy(ctx, proto.InodeID(req.From), proto.InodeID(req.To)))
}
