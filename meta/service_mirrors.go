package meta

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// maxLocated bounds the paths in a reply of LocatePaths.
const maxLocated = 4096

// maxWriters bounds the clients that a reply of GetMirrors names.
const maxWriters = 3

func (t *term) mayMirror(r *request) error {
	if err := r.Peer.MayManage(r.Op, r.Subject); err != nil {
		return err
	}
	if t.store.FeatureLevel() < proto.FeatureLevel11 {
		return r.Fail(proto.NotSupported, "this needs feature level 11; raise it with 'distrifs feature-level 11'")
	}
	return nil
}

// mirroredVolume returns the volume whose root is at a path, if the caller may mirror it.
func (t *term) mirroredVolume(ctx context.Context, r *request, path []byte) (uint32, error) {
	if err := t.mayMirror(r); err != nil {
		return 0, err
	}
	v, isRoot, err := t.findVolume(ctx, r, string(path))
	if err == nil && !isRoot {
		err = r.Fail(proto.Invalid, "it is not a volume")
	}
	return v.ID, err
}

func (t *term) getMirrors(ctx context.Context, r *request, req *pb.GetMirrorsRequest) (*pb.GetMirrorsReply, error) {
	if req.Manage || req.Writers {
		if err := t.mayMirror(r); err != nil {
			return nil, err
		}
	}
	v, isRoot, err := t.findVolume(ctx, r, string(req.Path))
	if err != nil {
		return nil, err
	}
	limit := t.sessionService.timeouts.Current()
	if t.sessionService.cfg.LeaseTime == 0 {
		limit.Lease = limit.Session
	}
	reply := &pb.GetMirrorsReply{Volume: v.ID, IsRoot: isRoot, LeaseMs: uint64(limit.Lease.Milliseconds())}
	t.store.Read(func(st *state.State) {
		target := st.TargetAround(v.ID)
		reply.InTarget = target != nil && !(isRoot && target.Volume == v.ID)
	})
	if req.Writers {
		if reply.Writers, err = t.writersIn(ctx, v.ID, r.SessionID()); err != nil {
			return nil, r.Fail(proto.Unavailable, proto.ToFailure(err).Detail)
		}
	}
	reply.Mirrors = t.adminService.describeMirrors(func(m *state.Mirror) bool { return isRoot && m.Volume == v.ID })
	reply.NowNs = t.adminService.now().UnixNano()
	return reply, nil
}

// writersIn names some clients, other than one, that have a file of a volume open for writing. It stops
// none of them. A client with an exclusive lease reports a close only when that is recalled.
func (t *term) writersIn(ctx context.Context, volume uint32, except proto.SessionID) (clients []string, err error) {
	volumes := state.VolumeSet{volume: true}
	if err := t.leases.FlushWrites(ctx, volumes); err != nil {
		return nil, err
	}
	for id, files := range t.sessions.Writing() {
		var writes bool
		t.store.Read(func(st *state.State) {
			writes = slices.ContainsFunc(files, func(ino proto.InodeID) bool { return st.InVolumes(ino, volumes) && !st.Reserved(ino) })
		})
		if name, _ := t.sessions.ClientOf(id); writes && id != except {
			clients = append(clients, strings.ToValidUTF8(name, "\uFFFD"))
		}
	}
	slices.Sort(clients)
	return clients[:min(len(clients), maxWriters)], nil
}

func (s *adminService) describeMirrors(wanted func(*state.Mirror) bool) (list []*pb.Mirror) {
	var records []state.Mirror
	var locks []state.SetVolumeLock
	s.store.Read(func(st *state.State) { records, locks = st.Mirrors(), st.VolumeLocks() })
	text := func(s string) string { return strings.ToValidUTF8(s, "\uFFFD") }
	for _, m := range records {
		if !wanted(&m) {
			continue
		}
		at := time.Unix(m.Time.Sec, int64(m.Time.Nsec))
		described := &pb.Mirror{
			Volume: m.Volume, PeerCluster: m.PeerCluster.String(), PeerVolume: m.PeerVolume, Version: m.Version,
			Role: pb.Mirror_Role(m.Role), Peer: text(m.Peer), Base: uint32(m.Base), Next: uint32(m.Next),
			SourceUuid: m.SourceUUID.String(), UnixNs: at.UnixNano(), EverySeconds: m.Seconds, Keep: m.Keep,
			Fault: text(m.Fault), Round: []byte(m.Round),
			Path: text(s.volumes.Path(m.Volume, nil)), LagMs: uint64(max(0, s.now().Sub(at).Milliseconds())),
		}
		if i := slices.IndexFunc(locks, func(l state.SetVolumeLock) bool { return l.Volume == m.Volume }); i >= 0 && m.Role.ReadOnly() {
			described.Holder, _ = s.sessions.ClientOf(locks[i].Session)
			if at, ok := s.sessions.Renewed(locks[i].Session); ok {
				described.HolderRenewedNs = at.UnixNano()
			}
		}
		list = append(list, described)
	}
	return list
}

func (t *term) setMirror(ctx context.Context, r *request, req *pb.SetMirrorRequest) (*pb.SetMirrorReply, error) {
	return &pb.SetMirrorReply{}, t.logMirror(ctx, r, req, true)
}

func (t *term) updateMirror(ctx context.Context, r *request, req *pb.SetMirrorRequest) (*pb.SetMirrorReply, error) {
	return &pb.SetMirrorReply{}, t.logMirror(ctx, r, req, false)
}

func (t *term) logMirror(ctx context.Context, r *request, req *pb.SetMirrorRequest, newRole bool) error {
	volume, err := t.mirroredVolume(ctx, r, req.Path)
	if err != nil {
		return err
	}
	m, ok := mirrorOf(req.Mirror)
	if !ok {
		return r.Fail(proto.Invalid, "the record is out of range")
	}
	var records []state.Mirror
	t.store.Read(func(st *state.State) { records = st.Mirrors() })
	keepsRole := slices.ContainsFunc(records, func(old state.Mirror) bool {
		return old.Volume == m.Volume && old.PeerCluster == m.PeerCluster && old.PeerVolume == m.PeerVolume && old.Role == m.Role
	})
	kind := proto.Stale
	if m.Volume == volume && (newRole || keepsRole) {
		var result state.Result
		result, err = t.store.Propose(&state.SetMirror{Session: r.Session.ID, Mirror: m})
		kind = result.Kind
	}
	switch kind {
	case proto.Stale:
		return r.Fail(proto.Busy, "another command has changed it meanwhile")
	case proto.NotPermitted:
		return r.Fail(proto.ReadOnly, "this client does not have the volume's lock, or the role is not possible now")
	case proto.Busy:
		return r.Fail(kind, "the target of another mirror is around or inside it")
	case proto.NotFound:
		return r.Fail(kind, "its snapshot has been deleted")
	case proto.NoSpace:
		return r.Fail(kind, fmt.Sprintf("the cluster has %d mirrors", state.MaxMirrors))
	}
	return r.Wrap(err)
}

func mirrorOf(w *pb.Mirror) (m state.Mirror, ok bool) {
	cluster, err := uuid.Parse(w.GetPeerCluster())
	if err != nil {
		return m, false
	}
	m = state.Mirror{
		Volume: w.Volume, PeerCluster: cluster, PeerVolume: w.PeerVolume, Version: w.Version, Role: state.MirrorRole(w.Role),
		Peer: w.Peer, Base: proto.SnapshotID(w.Base), Next: proto.SnapshotID(w.Next), Time: store.Time(time.Unix(0, w.UnixNs)),
		Seconds: w.EverySeconds, Keep: w.Keep, Fault: w.Fault, Round: string(w.Round),
	}
	if w.SourceUuid != "" {
		m.SourceUUID, err = uuid.Parse(w.SourceUuid)
	}
	return m, err == nil && m.Valid() && pb.Mirror_Role(m.Role) == w.Role
}

func (t *term) pinSnapshot(ctx context.Context, r *request, req *pb.PinSnapshotRequest) (*pb.PinSnapshotReply, error) {
	volume, err := t.mirroredVolume(ctx, r, req.Path)
	if err != nil {
		return nil, err
	}
	return &pb.PinSnapshotReply{}, r.named(t.snapshots.Pin(volume, proto.SnapshotID(req.Id), r.Session.ID))
}

func (t *term) locatePaths(ctx context.Context, r *request, req *pb.LocatePathsRequest) (*pb.LocatePathsReply, error) {
	volume, err := t.mirroredVolume(ctx, r, req.Path)
	if err != nil {
		return nil, err
	}
	reply := &pb.LocatePathsReply{}
	for _, path := range req.Paths[:min(len(req.Paths), maxLocated)] {
		var attr state.Attr
		var live proto.InodeID
		var kind proto.Kind
		t.store.Read(func(st *state.State) { attr, live, kind = st.LocatePath(volume, proto.SnapshotID(req.Snapshot), path) })
		if kind != proto.OK {
			return nil, r.Fail(kind, fmt.Sprintf("cannot find %.300q in it", path))
		}
		reply.Found = append(reply.Found, &pb.LocatedPath{Live: uint64(live), Attr: wire.Attr(attr)})
	}
	return reply, nil
}

func (t *term) diffChunks(ctx context.Context, r *request, req *pb.DiffChunksRequest) (*pb.DiffChunksReply, error) {
	volume, err := t.mirroredVolume(ctx, r, req.Path)
	if err != nil {
		return nil, err
	}
	reply, kind := &pb.DiffChunksReply{}, proto.OK
	t.store.Read(func(st *state.State) {
		reply.Indexes, reply.Next, kind = st.DiffChunks(volume, proto.InodeID(req.Old), proto.InodeID(req.New), req.From)
	})
	return reply, r.Fail(kind, "")
}
