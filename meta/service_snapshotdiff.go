package meta

import (
	"context"
	"fmt"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A page of a diff ends at one of these limits. Other requests run between its steps.
const (
	maxDiffBytes    = 512 << 10
	maxDiffSteps    = 1024
	diffChangeBytes = 256 // about, without the path
)

func (t *term) diffSnapshots(ctx context.Context, r *request, req *pb.DiffSnapshotsRequest) (*pb.DiffSnapshotsReply, error) {
	if err := r.MayManage(); err != nil {
		return nil, err
	}
	v, isRoot, err := t.findVolume(ctx, &r.Call, string(req.Path))
	if err != nil {
		return nil, err
	}
	if !isRoot {
		return nil, r.Fail(proto.NotFound, "it is not a volume, so it has no snapshots")
	}
	d, err := t.diffPosition(r, v.ID, req)
	if err != nil {
		return nil, err
	}
	if req.Cursor == nil && max(d.From, d.To) == state.LiveTree {
		if err := t.flushWrites(ctx, r, v.ID); err != nil {
			return nil, err
		}
	}
	d.Exact = req.Exact
	reply, size := &pb.DiffSnapshotsReply{}, 0
	add := func(c state.Change) {
		change := wireChange(&c)
		change.Writer = clientName(t.sessions.WriterOf(c.Live))
		reply.Changes, size = append(reply.Changes, change), size+diffChangeBytes+len(c.Path)+len(change.Writer)
	}
	for step := 0; step < maxDiffSteps && size < maxDiffBytes && ctx.Err() == nil; step++ {
		var done bool
		var kind proto.Kind
		switch t.store.Read(func(st *state.State) { done, kind = d.Step(st, v.ID, add) }); {
		case kind == proto.NotFound:
			return nil, r.Fail(kind, "one of the snapshots has been deleted")
		case kind == proto.Busy:
			return nil, r.Fail(kind, "a directory was removed while it was being compared; try again")
		case kind != proto.OK:
			return nil, r.Fail(kind, "the cursor is not that of an earlier reply")
		case done:
			return reply, nil
		}
	}
	reply.Cursor = &pb.DiffCursor{From: uint32(d.From), To: uint32(d.To), Walking: d.Walking, Slot: d.Slot, Cookie: d.Cookie, Unnamed: d.Unnamed}
	return reply, nil
}

// diffPosition resolves the names only for the first page, so a successor with the same name cannot
// take over.
func (t *term) diffPosition(r *request, volume uint32, req *pb.DiffSnapshotsRequest) (d state.Diff, err error) {
	if c := req.Cursor; c != nil {
		return state.Diff{
			From: proto.SnapshotID(c.From), To: proto.SnapshotID(c.To), Walking: c.Walking, Slot: c.Slot, Cookie: c.Cookie, Unnamed: c.Unnamed,
		}, nil
	}
	t.store.Read(func(st *state.State) {
		find := func(name string) proto.SnapshotID {
			if name == proto.LiveTree {
				return state.LiveTree
			}
			if info, ok := st.SnapshotByName(volume, name); ok && info.Phase == state.SnapshotReady {
				return info.ID
			}
			err = r.Fail(proto.NotFound, fmt.Sprintf("it has no snapshot named %.300q", name))
			return 0
		}
		if d.To = find(req.To); req.From != "" {
			d.From = find(req.From)
		}
	})
	return d, err
}

func wireChange(c *state.Change) *pb.DiffChange {
	change := &pb.DiffChange{
		Kind: pb.DiffChange_Kind(c.Kind), Path: []byte(c.Path), Parent: uint64(c.Parent),
		Data: c.Data, Xattrs: c.Xattrs, OwnPolicy: c.OwnPolicy, Recovered: c.Recovered,
		Live: uint64(c.Live), LiveParent: uint64(c.LiveParent),
	}
	if c.Old.Inode != 0 {
		change.Old = wire.Attr(c.Old)
	}
	if c.New.Inode != 0 {
		change.New = wire.Attr(c.New)
	}
	return change
}
