package meta

import (
	"context"
	"path"
	"slices"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func (t *term) inspect(ctx context.Context, r *request, req *pb.InspectRequest) (*pb.InspectReply, error) {
	top := proto.InodeID(req.Place.GetTop())
	if top.InSnapshot() {
		return nil, r.Fail(proto.ReadOnly, "it is in a snapshot; name the live path")
	}
	attr, _, err := t.findPath(ctx, sessionless(&r.Call), top, "/"+string(req.Place.GetPath()))
	if err != nil {
		return nil, err
	}
	var v state.Volume
	var below string
	var named, exists, closed, closedAbove bool
	var search proto.Kind
	t.store.Read(func(st *state.State) {
		below, named = st.PathBelow(r.Peer.Root(), top)
		v, exists = st.VolumeOf(attr.Inode)
		closed, closedAbove = st.SnapshotAccess(v.ID)
		search = st.Access(attr.Inode, r.Cred, posix.Exec)
	})
	if !named || !exists {
		return nil, r.Fail(proto.NotFound, "")
	}
	reply := &pb.InspectReply{
		TopPath: []byte(path.Join("/", printable.Raw(r.Peer.Export.GetPath()), below)),
		Inode:   uint64(attr.Inode), Directory: attr.Mode&posix.TypeMask == posix.TypeDir,
	}
	isUser := r.Cred.UID != 0
	if isUser {
		reply.LimitedTo = &pb.Caller{Uid: r.Cred.UID, Gid: r.Cred.GID, Groups: r.Cred.Groups}
	}
	if req.Volume {
		if reply.Volume, err = t.describeVolume(ctx, r, v, v.Root == attr.Inode, false, r.Cred.UID); err != nil {
			return nil, err
		}
		if isUser {
			hideOthers(reply.Volume, &r.Cred)
		}
	}
	if req.Trash {
		bytes, err := trashOf(t).OwnBytes(ctx, &r.Call, v.ID)
		if reply.TrashBytes = &bytes; err != nil {
			return nil, err
		}
	}
	switch {
	case req.Snapshots == nil:
	case !reply.Directory:
		err = r.Fail(proto.NotDir, "")
	case search != proto.OK:
		err = r.Fail(search, "")
	case (closed || closedAbove) && isUser:
		err = r.Fail(proto.Access, "its snapshots are closed to users; only root can read them")
	case isUser: // sizes and counts would cover the files of others
		reply.Snapshots, err = t.describeSnapshots(ctx, r, attr.Inode, &pb.ListSnapshotsRequest{After: req.Snapshots.After})
		for _, s := range reply.Snapshots.GetSnapshots() {
			s.ShortFiles = 0
		}
	default:
		reply.Snapshots, err = t.describeSnapshots(ctx, r, attr.Inode, req.Snapshots)
	}
	return reply, err
}

// hideOthers leaves a user its own account, and the quotas that can refuse its calls. Any other
// figure would tell how much the other users have.
func hideOthers(reply *pb.VolumeReply, cred *state.Cred) {
	hidden := func(a *pb.Account) bool {
		if a.GetScope() == pb.QuotaScope_QUOTA_USER {
			return a.Id != cred.UID
		}
		return a.GetMaxBytes() == 0 && a.GetMaxInodes() == 0 || a.Scope == pb.QuotaScope_QUOTA_GROUP && !cred.InGroup(a.Id)
	}
	own := func(v *pb.VolumeInfo) *pb.VolumeInfo {
		out := &pb.VolumeInfo{Id: v.Id, Parent: v.Parent, Path: v.Path, Accounts: slices.DeleteFunc(v.Accounts, hidden), EveryUser: v.EveryUser}
		if !hidden(v.Total) { // as in df, the trash counts as free
			out.Total = &pb.Account{Scope: v.Total.Scope, Bytes: v.Total.Bytes - v.Total.TrashBytes, MaxBytes: v.Total.MaxBytes}
		}
		return out
	}
	reply.Volume = own(reply.Volume)
	for i, v := range reply.Enclosing {
		reply.Enclosing[i] = own(v)
	}
}
