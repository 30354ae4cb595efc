package meta

import (
	"context"
	"path"

	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/meta/internal/access"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// These are the first steps of the RPCs about volumes. A path is absolute within the caller's
// export. It is looked up outside the caller's session, which is therefore granted no lease.

// pathRequest is a request with such a path.
type pathRequest interface{ GetPath() []byte }

// clusterPath returns a request's path from the root of the cluster, for people to read.
func clusterPath(ctx context.Context, req pathRequest) string {
	export, below := printable.Raw(access.From(ctx).Export.GetPath()), string(req.GetPath())
	if export == "" {
		return below
	}
	return path.Join(export, below)
}

// findVolume returns the volume that the directory at a path is in, and whether the directory is
// its root. The root may lie outside the path, but not outside the caller's export.
func (t *term) findVolume(ctx context.Context, r *session.Call, path string) (v state.Volume, isRoot bool, err error) {
	attr, err := t.findDirectory(ctx, sessionless(r), r.Peer.Root(), path)
	if err != nil {
		return v, false, err
	}
	var ok bool
	if t.store.Read(func(st *state.State) { v, ok = st.VolumeOf(attr.Inode) }); !ok {
		return v, false, r.Fail(proto.NotFound, "")
	}
	return v, v.Root == attr.Inode, nil
}

// manageVolume returns the volume whose root is at a path, if the caller may manage it. A plain
// directory becomes one, which made reports, so a handler checks its other arguments first.
func (t *term) manageVolume(ctx context.Context, r *session.Call, path string) (v state.Volume, made bool, err error) {
	if err := r.MayManage(); err != nil {
		return v, false, err
	}
	return t.ensureVolume(ctx, sessionless(r), r.Peer.Root(), path)
}

func sessionless(r *session.Call) *session.Call {
	return &session.Call{Op: r.Op, Subject: r.Subject, Cred: r.Cred, PartOf: r.SessionID(), VolumeLocks: r.VolumeLocks}
}
