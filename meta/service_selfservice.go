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
	if req.Volume {
		if reply.Volume, err = t.describeVolume(ctx, r, v, v.Root == attr.Inode, false, r.Cred.UID); err != nil {
			return nil, err
		}
		if r.Cred.UID != 0 {
			hideOtherAccounts(reply.Volume, &r.Cred)
			reply.LimitedTo = &pb.Caller{Uid: r.Cred.UID, Gid: r.Cred.GID, Groups: r.Cred.Groups}
		}
	}
	switch {
	case req.Snapshots == nil:
	case !reply.Directory:
		err = r.Fail(proto.NotDir, "")
	case search != proto.OK:
		err = r.Fail(search, "")
	case (closed || closedAbove) && r.Cred.UID != 0:
		err = r.Fail(proto.Access, "its snapshots are closed to users; only root can read them")
	default:
		reply.Snapshots, err = t.describeSnapshots(ctx, r, attr.Inode, req.Snapshots)
	}
	return reply, err
}

// hideOtherAccounts leaves a user what quota(1) would show.
func hideOtherAccounts(reply *pb.VolumeReply, cred *state.Cred) {
	for _, v := range append([]*pb.VolumeInfo{reply.Volume}, reply.Enclosing...) {
		v.Accounts = slices.DeleteFunc(v.Accounts, func(a *pb.Account) bool {
			return a.Scope == pb.QuotaScope_QUOTA_USER && a.Id != cred.UID ||
				a.Scope == pb.QuotaScope_QUOTA_GROUP && !cred.InGroup(a.Id)
		})
	}
}
