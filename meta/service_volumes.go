package meta

import (
	"context"
	"fmt"

	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func (t *term) createVolume(ctx context.Context, r *request, req *pb.VolumeRequest) (*pb.VolumeReply, error) {
	v, made, err := t.manageVolume(ctx, &r.Call, string(req.Path))
	if err != nil {
		return nil, err
	}
	return t.describeVolume(ctx, r, v, true, made)
}

func (t *term) getVolume(ctx context.Context, r *request, req *pb.VolumeRequest) (*pb.VolumeReply, error) {
	v, isRoot, err := t.findVolume(ctx, &r.Call, string(req.Path))
	if err != nil {
		return nil, err
	}
	return t.describeVolume(ctx, r, v, isRoot, false, req.Users...)
}

// settleUsage waits briefly until the counters of a volume have every closed file, and no removed one.
func (t *term) settleUsage(ctx context.Context, volume uint32) {
	t.writeback.Flush()
	t.collector.AwaitDeletions(ctx, volume)
}

func (t *term) describeVolume(ctx context.Context, r *request, v state.Volume, isRoot, made bool, users ...uint32) (*pb.VolumeReply, error) {
	t.settleUsage(ctx, v.ID)
	reply := t.volumes.Describe(v, r.Peer.Export, users)
	reply.IsRoot, reply.Made = isRoot, made
	return reply, nil
}

func (t *term) listVolumes(ctx context.Context, r *request, req *pb.ListVolumesRequest) (*pb.ListVolumesReply, error) {
	top, err := t.findDirectory(ctx, sessionless(&r.Call), r.Peer.Root(), string(req.Path))
	if err != nil {
		return nil, err
	}
	t.settleUsage(ctx, top.Volume)
	reply := t.volumes.List(top.Inode, req, r.Peer.Export)
	t.markFeatures(reply.Volumes)
	return reply, nil
}

func (t *term) setQuota(ctx context.Context, r *request, req *pb.SetQuotaRequest) (*pb.VolumeReply, error) {
	c := &state.SetQuota{
		Account: state.Account{Scope: state.Scope(req.Scope), ID: req.Id}, SetInodes: req.MaxInodes != nil, SetBytes: req.MaxBytes != nil,
		Limit: state.Usage{Inodes: req.GetMaxInodes(), Bytes: req.GetMaxBytes()},
	}
	if !c.Valid() || pb.QuotaScope(c.Scope) != req.Scope || !c.SetInodes && !c.SetBytes {
		return nil, r.Fail(proto.Invalid, "a quota needs a known scope, and limits below 2^63")
	}
	if err := r.MayManage(); err != nil {
		return nil, err
	}
	v, isRoot, err := t.findVolume(ctx, &r.Call, string(req.Path))
	switch removes := c.Limit == (state.Usage{}); {
	case err == nil && isRoot && c.Scope == state.ScopeTotal && v.ID != 0 && v.ID == r.Peer.Export.GetVolume():
		return nil, r.Fail(proto.NotPermitted, "the total of an export caps its clients, so only an administrator can change it")
	case err == nil && removes && !isRoot: // that makes no volume
		return t.describeVolume(ctx, r, v, false, false)
	}
	if err != nil {
		return nil, err
	}
	v, made, err := t.manageVolume(ctx, &r.Call, string(req.Path))
	if err != nil {
		return nil, err
	}
	var old state.Usage
	c.Volume = v.ID
	t.store.Read(func(st *state.State) { old = st.OwnLimit(c.Account) })
	if c.After(old) != old { // a retry must not start the wait below again
		if _, err := t.store.Propose(c); proto.KindOf(err) == proto.NoSpace {
			return nil, r.Fail(proto.NoSpace, fmt.Sprintf("the master's disk is full, or the cluster has %d quotas", state.MaxQuotas))
		} else if err != nil {
			return nil, r.Wrap(err)
		}
		event.Routine(t.sessionService.cfg.Logger, "quota set", "path", clusterPath(ctx, req), "scope", req.Scope.String(), "id", req.Id,
			"bytes", c.After(old).Bytes, "inodes", c.After(old).Inodes)
	}
	if err := t.quotas.AwaitSettled(ctx, &r.Call, v.ID); err != nil {
		return nil, err
	}
	if c.Scope == state.ScopeUser {
		return t.describeVolume(ctx, r, v, true, made, c.ID)
	}
	return t.describeVolume(ctx, r, v, true, made)
}
