package mirror

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// maxLocated bounds the paths in a reply of LocatePaths.
const maxLocated = 4096

// maxWriters bounds the clients that a reply of GetMirrors names.
const maxWriters = 3

// Config holds the dependencies of a Service. All are required.
type Config struct {
	Store    *store.Store
	Sessions *session.Table
	// FindVolume returns the volume that the directory at a path is in.
	FindVolume func(ctx context.Context, r *session.Call, path string) (v state.Volume, isRoot bool, err error)
	// PathOf names a volume for reports. It must not run inside Store.Read.
	PathOf func(volume uint32) string
	// FlushWrites has clients write back what they hold in some volumes.
	FlushWrites func(context.Context, state.VolumeSet) error
	// Pin keeps a snapshot while a session lives.
	Pin func(volume uint32, id proto.SnapshotID, holder proto.SessionID) error
	// LeaseTime returns how long a silent client keeps the lock of a volume.
	LeaseTime func() time.Duration
	Now       func() time.Time
	// AnyMissing reports whether the cluster has missing chunks. It must not run inside Store.Read.
	AnyMissing func() bool
	// IsMissing judges one chunk, inside Store.Read.
	IsMissing func(*state.State, state.Chunk) bool
}

// Service serves the RPCs of mirrors for one term of leadership.
type Service struct{ cfg Config }

// New returns a Service.
func New(cfg Config) *Service { return &Service{cfg} }

// mirroredVolume returns the volume whose root is at a path, if the caller may mirror it.
func (s *Service) mirroredVolume(ctx context.Context, r *session.Call, path []byte) (uint32, error) {
	if err := r.MayManage(); err != nil {
		return 0, err
	}
	v, isRoot, err := s.cfg.FindVolume(ctx, r, string(path))
	if err == nil && !isRoot {
		err = r.Fail(proto.Invalid, "it is not a volume")
	}
	return v.ID, err
}

// Get returns the records of a volume.
func (s *Service) Get(ctx context.Context, r *session.Call, req *pb.GetMirrorsRequest) (*pb.GetMirrorsReply, error) {
	if req.Manage || req.Writers {
		if err := r.MayManage(); err != nil {
			return nil, err
		}
	}
	v, isRoot, err := s.cfg.FindVolume(ctx, r, string(req.Path))
	if err != nil {
		return nil, err
	}
	reply := &pb.GetMirrorsReply{Volume: v.ID, IsRoot: isRoot, LeaseMs: uint64(s.cfg.LeaseTime().Milliseconds())}
	s.cfg.Store.Read(func(st *state.State) {
		target := st.TargetAround(v.ID)
		reply.InTarget = target != nil && !(isRoot && target.Volume == v.ID)
	})
	if req.Writers {
		if reply.Writers, err = s.writersIn(ctx, v.ID, r.SessionID()); err != nil {
			return nil, r.Fail(proto.Unavailable, proto.ToFailure(err).Detail)
		}
	}
	reply.Mirrors = s.Describe(func(m *state.Mirror) bool { return isRoot && m.Volume == v.ID })
	reply.NowNs = s.cfg.Now().UnixNano()
	return reply, nil
}

// writersIn names some clients, other than one, that have a file of a volume open for writing. It stops
// none of them. A client with an exclusive lease reports a close only when that is recalled.
func (s *Service) writersIn(ctx context.Context, volume uint32, except proto.SessionID) (clients []string, err error) {
	volumes := state.VolumeSet{volume: true}
	if err := s.cfg.FlushWrites(ctx, volumes); err != nil {
		return nil, err
	}
	for id, files := range s.cfg.Sessions.Writing() {
		var writes bool
		s.cfg.Store.Read(func(st *state.State) {
			writes = slices.ContainsFunc(files, func(ino proto.InodeID) bool { return st.InVolumes(ino, volumes) && !st.Reserved(ino) })
		})
		if name, _ := s.cfg.Sessions.ClientOf(id); writes && id != except {
			clients = append(clients, printable.Valid(name))
		}
	}
	slices.Sort(clients)
	return clients[:min(len(clients), maxWriters)], nil
}

// Describe returns the wanted records, with their lag and the holders of their locks.
func (s *Service) Describe(wanted func(*state.Mirror) bool) (list []*pb.Mirror) {
	var records []state.Mirror
	var locks []state.SetVolumeLock
	s.cfg.Store.Read(func(st *state.State) { records, locks = st.Mirrors(), st.VolumeLocks() })
	for _, m := range records {
		if !wanted(&m) {
			continue
		}
		at := time.Unix(m.Time.Sec, int64(m.Time.Nsec))
		described := &pb.Mirror{
			Volume: m.Volume, PeerCluster: m.PeerCluster.String(), PeerVolume: m.PeerVolume, Version: m.Version,
			Role: pb.Mirror_Role(m.Role), Peer: printable.Valid(m.Peer), Base: uint32(m.Base), Next: uint32(m.Next),
			SourceUuid: m.SourceUUID.String(), UnixNs: at.UnixNano(), EverySeconds: m.Seconds, Keep: m.Keep,
			Fault: printable.Valid(m.Fault), Round: []byte(m.Round),
			Path: printable.Valid(s.cfg.PathOf(m.Volume)), LagMs: uint64(max(0, s.cfg.Now().Sub(at).Milliseconds())),
		}
		if i := slices.IndexFunc(locks, func(l state.SetVolumeLock) bool { return l.Volume == m.Volume }); i >= 0 && m.Role.ReadOnly() {
			described.Holder, _ = s.cfg.Sessions.ClientOf(locks[i].Session)
			if at, ok := s.cfg.Sessions.Renewed(locks[i].Session); ok {
				described.HolderRenewedNs = at.UnixNano()
			}
		}
		list = append(list, described)
	}
	return list
}

// Set adds, replaces or removes a record.
func (s *Service) Set(ctx context.Context, r *session.Call, req *pb.SetMirrorRequest) (*pb.SetMirrorReply, error) {
	return &pb.SetMirrorReply{}, s.logMirror(ctx, r, req, true)
}

// Update replaces a record that keeps its role.
func (s *Service) Update(ctx context.Context, r *session.Call, req *pb.SetMirrorRequest) (*pb.SetMirrorReply, error) {
	return &pb.SetMirrorReply{}, s.logMirror(ctx, r, req, false)
}

func (s *Service) logMirror(ctx context.Context, r *session.Call, req *pb.SetMirrorRequest, newRole bool) error {
	volume, err := s.mirroredVolume(ctx, r, req.Path)
	if err != nil {
		return err
	}
	m, ok := mirrorOf(req.Mirror)
	if !ok {
		return r.Fail(proto.Invalid, "the record is out of range")
	}
	var records []state.Mirror
	s.cfg.Store.Read(func(st *state.State) { records = st.Mirrors() })
	keepsRole := slices.ContainsFunc(records, func(old state.Mirror) bool {
		return old.Volume == m.Volume && old.PeerCluster == m.PeerCluster && old.PeerVolume == m.PeerVolume && old.Role == m.Role
	})
	kind := proto.Stale
	if m.Volume == volume && (newRole || keepsRole) {
		var result state.Result
		result, err = s.cfg.Store.Propose(&state.SetMirror{Session: r.Session.ID, Mirror: m})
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

// PinSnapshot keeps a snapshot for a session.
func (s *Service) PinSnapshot(ctx context.Context, r *session.Call, req *pb.PinSnapshotRequest) (*pb.PinSnapshotReply, error) {
	volume, err := s.mirroredVolume(ctx, r, req.Path)
	if err != nil {
		return nil, err
	}
	return &pb.PinSnapshotReply{}, r.Named(s.cfg.Pin(volume, proto.SnapshotID(req.Id), r.Session.ID))
}

// LocatePaths finds the live inodes of a snapshot's paths.
func (s *Service) LocatePaths(ctx context.Context, r *session.Call, req *pb.LocatePathsRequest) (*pb.LocatePathsReply, error) {
	volume, err := s.mirroredVolume(ctx, r, req.Path)
	if err != nil {
		return nil, err
	}
	reply := &pb.LocatePathsReply{}
	for _, path := range req.Paths[:min(len(req.Paths), maxLocated)] {
		var attr state.Attr
		var live proto.InodeID
		var kind proto.Kind
		s.cfg.Store.Read(func(st *state.State) { attr, live, kind = st.LocatePath(volume, proto.SnapshotID(req.Snapshot), path) })
		if kind != proto.OK {
			return nil, r.Fail(kind, fmt.Sprintf("cannot find %.300q in it", path))
		}
		reply.Found = append(reply.Found, &pb.LocatedPath{Live: uint64(live), Attr: wire.Attr(attr)})
	}
	return reply, nil
}

// DiffChunks compares the chunks of a file in two snapshots.
func (s *Service) DiffChunks(ctx context.Context, r *session.Call, req *pb.DiffChunksRequest) (*pb.DiffChunksReply, error) {
	volume, err := s.mirroredVolume(ctx, r, req.Path)
	if err != nil {
		return nil, err
	}
	reply, kind := &pb.DiffChunksReply{}, proto.OK
	s.cfg.Store.Read(func(st *state.State) {
		reply.Indexes, reply.Next, kind = st.DiffChunks(volume, proto.InodeID(req.Old), proto.InodeID(req.New), req.From)
	})
	return reply, r.Fail(kind, "")
}
