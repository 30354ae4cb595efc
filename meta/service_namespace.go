package meta

import (
	"context"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/meta/internal/coherence"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// namespaceService adds, moves and removes directory entries.
type namespaceService struct {
	*requests
	*locator
}

// checkAdd is the check before an entry is added: the name is free and the parent writable.
func (r *request) checkAdd(st *state.State, parent proto.InodeID, name []byte) proto.Kind {
	r.CoverEntries(parent)
	switch _, kind := st.Lookup(parent, name, r.Cred); kind {
	case proto.OK:
		return proto.Exists
	case proto.NotFound:
		if namesSnapshots(st, parent, name) {
			return proto.Exists
		}
		return st.Access(parent, r.Cred, posix.Write|posix.Exec)
	default:
		return kind
	}
}

// CheckRemove is the check before an entry is removed.
func (r *request) CheckRemove(st *state.State, parent proto.InodeID, name []byte) proto.Kind {
	r.CoverEntries(parent)
	attr, kind := st.Lookup(parent, name, r.Cred)
	if kind == proto.NotFound && namesSnapshots(st, parent, name) {
		return proto.ReadOnly
	}
	if kind != proto.OK {
		return kind
	}
	r.Cover(attr.Inode)
	return st.Access(parent, r.Cred, posix.Write|posix.Exec)
}

// namesSnapshots reports whether a name that has no entry leads to a volume's snapshots. An entry
// would hide them.
func namesSnapshots(st *state.State, parent proto.InodeID, name []byte) bool {
	if string(name) != proto.SnapshotDir {
		return false
	}
	_, kind := st.SnapshotDirOf(parent)
	return kind == proto.OK
}

// changeIfEntry returns a directory's change counter if a name leads to ino. Otherwise a later
// operation has changed the entry, and the result 0 keeps the client from caching this one.
func changeIfEntry(st *state.State, parent proto.InodeID, name []byte, ino proto.InodeID) uint64 {
	if now, kind := st.Lookup(parent, name, state.Cred{}); kind != proto.OK || now.Inode != ino {
		return 0
	}
	return changeOf(st, parent)
}

// changeIfAbsent is changeIfEntry for a name that was removed.
func changeIfAbsent(st *state.State, parent proto.InodeID, name []byte) uint64 {
	if _, kind := st.Lookup(parent, name, state.Cred{}); kind != proto.NotFound {
		return 0
	}
	return changeOf(st, parent)
}

func (s *namespaceService) Mkdir(ctx context.Context, r *request, req *pb.MkdirRequest) (*pb.AttrReply, error) {
	return s.makeNode(ctx, r, req.ExclusiveLease, &state.Make{
		Parent: proto.InodeID(req.Parent), Name: req.Name,
		Mode: posix.TypeDir | req.Mode&posix.PermMask, Umask: req.Caller.GetUmask(),
	})
}

// Mknod begins its own request, because it checks the file type before the session.
func (s *namespaceService) Mknod(ctx context.Context, req *pb.MknodRequest) (*pb.AttrReply, error) {
	subject := wire.EntryName(req.Parent, req.Name)
	if kind := req.Mode & posix.TypeMask; kind == posix.TypeDir || kind == posix.TypeSymlink {
		return nil, proto.E(proto.Invalid, "mknod", subject, "use mkdir or symlink for this file type")
	}
	r, err := beginRequest(ctx, s.sessions, s.leases, atMostOnce, req.Caller, "mknod", subject)
	if err != nil {
		return nil, err
	}
	defer r.end()
	reply, err := s.makeNode(ctx, r, false, &state.Make{
		Parent: proto.InodeID(req.Parent), Name: req.Name, Rdev: req.Rdev,
		Mode: req.Mode & (posix.TypeMask | posix.PermMask), Umask: req.Caller.GetUmask(),
	})
	return covered(s.footprints, r, reply, err)
}

func (s *namespaceService) Symlink(ctx context.Context, r *request, req *pb.SymlinkRequest) (*pb.AttrReply, error) {
	return s.makeNode(ctx, r, false, &state.Make{
		Parent: proto.InodeID(req.Parent), Name: req.Name, Mode: posix.TypeSymlink | posix.RWXMask, Target: req.Target,
	})
}

func (s *namespaceService) makeNode(ctx context.Context, r *request, exclusiveLease bool, c *state.Make) (*pb.AttrReply, error) {
	c.Header = s.header(r)
	result, err := s.mutate(ctx, r, c, func(st *state.State) proto.Kind { return r.checkAdd(st, c.Parent, c.Name) })
	if err != nil {
		return nil, err
	}
	if exclusiveLease {
		r.WantExclusive = result.Attr.Inode
	}
	return r.entryReply(c.Parent, c.Name, result.Attr), nil
}

func (s *namespaceService) Link(ctx context.Context, r *request, req *pb.LinkRequest) (*pb.AttrReply, error) {
	c := &state.Link{Header: s.header(r), Inode: proto.InodeID(req.Inode), Parent: proto.InodeID(req.Parent), Name: req.Name}
	result, err := s.mutate(ctx, r, c, func(st *state.State) proto.Kind {
		r.Cover(c.Inode)
		return r.checkAdd(st, c.Parent, c.Name)
	})
	if err != nil {
		return nil, err
	}
	return r.entryReply(c.Parent, c.Name, result.Attr), nil
}

func (s *namespaceService) Unlink(ctx context.Context, r *request, req *pb.UnlinkRequest) (*pb.UnlinkReply, error) {
	return s.remove(ctx, r, req, false)
}

func (s *namespaceService) Rmdir(ctx context.Context, r *request, req *pb.UnlinkRequest) (*pb.UnlinkReply, error) {
	return s.remove(ctx, r, req, true)
}

func (s *namespaceService) remove(ctx context.Context, r *request, req *pb.UnlinkRequest, dir bool) (*pb.UnlinkReply, error) {
	c := &state.Unlink{Header: s.header(r), Parent: proto.InodeID(req.Parent), Name: req.Name, Dir: dir}
	deliberate := req.EndSettings && r.Peer.Manages()
	result, err := s.mutateKeepingSettings(ctx, r, c, deliberate, func(st *state.State) proto.Kind { return r.CheckRemove(st, c.Parent, c.Name) })
	if err != nil {
		return nil, err
	}
	reply := &pb.UnlinkReply{Inode: uint64(result.Inode), Nlink: result.Nlink}
	s.store.Read(func(st *state.State) {
		reply.ParentChange, reply.Parent = changeIfAbsent(st, c.Parent, c.Name), attrOf(st, c.Parent)
	})
	return reply, nil
}

// mutateKeepingSettings is mutate, but refuses to end the settings of a volume unless that is deliberate.
func (s *namespaceService) mutateKeepingSettings(ctx context.Context, r *request, c state.Command, deliberate bool, check coherence.Check) (state.Result, error) {
	var refused bool
	result, err := s.mutate(ctx, r, c, func(st *state.State) proto.Kind {
		kind := check(st)
		if refused = kind == proto.OK && !deliberate && state.EndsSettings(st, c); refused {
			return proto.Busy
		}
		return kind
	})
	if refused && proto.KindOf(err) == proto.Busy {
		err = r.Fail(proto.Busy, "the directory has a quota, a trash or a snapshot schedule; "+
			"remove it with 'distrifs volume remove', or end those with 'distrifs volume dissolve'")
	}
	return result, err
}

func (s *namespaceService) Rename(ctx context.Context, r *request, req *pb.RenameRequest) (*pb.RenameReply, error) {
	if req.NoReplace && req.Exchange && req.Whiteout == nil {
		return nil, r.Fail(proto.Invalid, "no-replace and exchange are mutually exclusive")
	}
	c := &state.Rename{
		Header: s.header(r), Parent: proto.InodeID(req.Parent), Name: req.Name,
		NewParent: proto.InodeID(req.NewParent), NewName: req.NewName, NoReplace: req.NoReplace, Exchange: req.Exchange,
	}
	if req.Whiteout != nil {
		c.Whiteout, c.NoReplace, c.Exchange = true, req.Whiteout.NoReplace, false
	}
	result, err := s.mutateKeepingSettings(ctx, r, c, false, func(st *state.State) proto.Kind {
		if target, kind := st.Lookup(c.NewParent, c.NewName, r.Cred); kind == proto.OK {
			r.Cover(target.Inode)
		} else if kind == proto.NotFound && namesSnapshots(st, c.NewParent, c.NewName) {
			return proto.ReadOnly
		}
		r.CoverEntries(c.NewParent)
		return r.CheckRemove(st, c.Parent, c.Name)
	})
	if err != nil {
		return nil, err
	}
	reply := &pb.RenameReply{Inode: uint64(result.Inode), Replaced: uint64(result.Replaced)}
	s.store.Read(func(st *state.State) {
		if c.Exchange {
			reply.ParentChange = changeIfEntry(st, c.Parent, c.Name, result.Replaced)
		} else {
			reply.ParentChange = changeIfAbsent(st, c.Parent, c.Name)
		}
		reply.NewParentChange = changeIfEntry(st, c.NewParent, c.NewName, result.Inode)
		if reply.Parent = attrOf(st, c.Parent); c.NewParent != c.Parent {
			reply.NewParent = attrOf(st, c.NewParent)
		}
	})
	if req.Describe {
		reply.Moved = s.describeMoved(r, c, result.Inode)
	}
	return reply, nil
}

// describeMoved answers the lookup that tends to follow a rename, unless the name has changed again.
func (s *namespaceService) describeMoved(r *request, c *state.Rename, ino proto.InodeID) (moved *pb.AttrReply) {
	r.Grant(func(st *state.State) {
		if attr, kind := st.Lookup(c.NewParent, c.NewName, r.Cred); kind == proto.OK && attr.Inode == ino {
			moved = &pb.AttrReply{Attr: wire.Attr(attr), First: s.locateFirst(st, &attr)}
			r.Cover(ino)
		}
	})
	if moved == nil || r.Grants == nil {
		return nil
	}
	moved.Grants = r.Grants
	return moved
}
