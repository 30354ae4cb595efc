package fusefs

import (
	"context"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/fusefs/internal/coherence"
	"github.com/distrifs/distrifs/proto"
)

const maxName = proto.MaxName

// decoyTTL lets the call that gets a decoy use its attributes; see coherence.Tracker.CheckLookup.
const decoyTTL = time.Second

// Lookup implements fuse.RawFileSystem.
func (s *fileSystem) Lookup(cancel <-chan struct{}, in *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	ctx := s.begin(cancel, in)
	defer ctx.end()
	// A failed revalidation would only drop its dentry. The call's request below the directory fails instead.
	if err := s.resumeCall(ctx); err != nil && err != errDeadlock {
		return s.status(err)
	}
	var attr client.Attr
	var err error
	var at backend.Entry
	switch ino, returned := s.toucher.LooksUp(name); {
	case returned != nil:
		ctx.req.Returned = returned
		attr, err = s.backend.GetAttr(ctx, ino)
	case name == ".":
		attr, err = s.openHandle(ctx, s.inode(in.NodeId))
	case name == "..":
		attr, err = s.parentOf(ctx, s.inode(in.NodeId))
	default:
		at = s.entry(in.NodeId, name)
		attr, err = s.find(ctx, s.searchCred(&in.Caller, at.Dir, name), at)
	}
	if err == nil && s.hides(attr.Inode) {
		return fuse.ENOENT
	}
	if err != nil {
		return s.absent(ctx, out, at, err)
	}
	if at != (backend.Entry{}) {
		if decoy := s.caches.CheckLookup(&ctx.req, at, &attr); decoy != 0 {
			out.NodeId = decoy
			switch attr.Mode & unix.S_IFMT {
			case unix.S_IFIFO, unix.S_IFCHR, unix.S_IFBLK:
				// The open of a special file sends no request but the permission check.
				// That must find the decoy stale.
			default:
				out.SetAttrTimeout(decoyTTL)
			}
			s.fillAttr(&out.Attr, &attr)
			return fuse.OK
		}
	}
	s.lookedIn.note(at.Dir)
	s.fillEntry(ctx, out, coherence.FromLookup, at, &attr)
	s.noteNoXattrs(ctx, &attr)
	return fuse.OK
}

// absent replies to a failed lookup. Under a lease the kernel may cache a negative entry.
func (s *fileSystem) absent(ctx *call, out *fuse.EntryOut, at backend.Entry, err error) fuse.Status {
	if proto.KindOf(err) != proto.NotFound || at == (backend.Entry{}) {
		return s.status(err)
	}
	ttl := s.caches.ReplyAbsent(&ctx.req, at)
	if ttl == 0 {
		return s.status(err)
	}
	*out = fuse.EntryOut{}
	out.SetEntryTimeout(ttl)
	return fuse.OK
}

// Forget implements fuse.RawFileSystem.
func (s *fileSystem) Forget(node, lookups uint64) { s.caches.Forget(node, lookups) }

// newEntry serves a request that creates an inode.
func (s *fileSystem) newEntry(cancel <-chan struct{}, in *fuse.InHeader, how use, name string, out *fuse.EntryOut, create func(*call) (client.Attr, error)) fuse.Status {
	ctx := s.begin(cancel, in)
	defer ctx.end()
	if err := s.awaitDirLocks(ctx, changing|how, in.NodeId); err != nil {
		return s.status(err)
	}
	attr, err := create(ctx)
	if err == nil {
		s.changed(ctx, nil, in.NodeId)
		s.fillEntry(ctx, out, coherence.FromCreate, s.entry(in.NodeId, name), &attr)
	}
	return s.status(err)
}

// Mkdir implements fuse.RawFileSystem.
func (s *fileSystem) Mkdir(cancel <-chan struct{}, in *fuse.MkdirIn, name string, out *fuse.EntryOut) fuse.Status {
	return s.newEntry(cancel, &in.InHeader, byPath, name, out, func(ctx *call) (client.Attr, error) {
		return s.backend.Mkdir(ctx, s.backend.Cred(&in.Caller, in.Umask), s.inode(in.NodeId), name, in.Mode)
	})
}

// Mknod implements fuse.RawFileSystem.
func (s *fileSystem) Mknod(cancel <-chan struct{}, in *fuse.MknodIn, name string, out *fuse.EntryOut) fuse.Status {
	how := byPath
	if in.Mode&unix.S_IFMT == unix.S_IFSOCK { // bind does not start again
		how = 0
	}
	return s.newEntry(cancel, &in.InHeader, how, name, out, func(ctx *call) (client.Attr, error) {
		return s.backend.Mknod(ctx, s.backend.Cred(&in.Caller, in.Umask), s.inode(in.NodeId), name, in.Mode, in.Rdev)
	})
}

// Symlink implements fuse.RawFileSystem.
func (s *fileSystem) Symlink(cancel <-chan struct{}, in *fuse.InHeader, target, name string, out *fuse.EntryOut) fuse.Status {
	return s.newEntry(cancel, in, byPath, name, out, func(ctx *call) (client.Attr, error) {
		return s.backend.Symlink(ctx, s.backend.Cred(&in.Caller, 0), s.inode(in.NodeId), name, target)
	})
}

// Readlink implements fuse.RawFileSystem. The kernel caches the answer: the
// target of a symlink never changes.
func (s *fileSystem) Readlink(cancel <-chan struct{}, in *fuse.InHeader) ([]byte, fuse.Status) {
	ctx := s.begin(cancel, in)
	defer ctx.end()
	target, err := s.backend.ReadLink(ctx, s.inode(in.NodeId))
	if err != nil {
		return nil, s.status(err)
	}
	return []byte(target), fuse.OK
}

// Link implements fuse.RawFileSystem.
func (s *fileSystem) Link(cancel <-chan struct{}, in *fuse.LinkIn, name string, out *fuse.EntryOut) fuse.Status {
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	s.caches.HoldsLock(&ctx.req, in.Oldnodeid)
	if err := s.awaitDirLocks(ctx, changing|byPath, in.NodeId); err != nil {
		return s.status(err)
	}
	if err := s.awaitDirLocks(ctx, changing|byPath, in.Oldnodeid); err != nil {
		return s.status(err)
	}
	at := s.entry(in.NodeId, name)
	attr, err := s.backend.Link(ctx, s.backend.Cred(&in.Caller, 0), s.caches.RealInode(in.Oldnodeid), at.Dir, name)
	if err != nil {
		return s.status(err)
	}
	s.changed(ctx, nil, in.NodeId)
	if out.NodeId = s.caches.LinkDecoy(&ctx.req, in.Oldnodeid, at, &attr); out.NodeId != 0 {
		s.fillAttr(&out.Attr, &attr)
	} else {
		s.fillEntry(ctx, out, coherence.FromLink, at, &attr)
	}
	return fuse.OK
}

// Unlink implements fuse.RawFileSystem.
func (s *fileSystem) Unlink(cancel <-chan struct{}, in *fuse.InHeader, name string) fuse.Status {
	return s.remove(cancel, in, name, s.backend.Unlink)
}

// Rmdir implements fuse.RawFileSystem.
func (s *fileSystem) Rmdir(cancel <-chan struct{}, in *fuse.InHeader, name string) fuse.Status {
	return s.remove(cancel, in, name, s.backend.Rmdir)
}

func (s *fileSystem) remove(cancel <-chan struct{}, in *fuse.InHeader, name string, remove func(context.Context, client.Cred, proto.InodeID, string) error) fuse.Status {
	ctx := s.begin(cancel, in)
	defer ctx.end()
	if err := s.awaitDirLocks(ctx, changing|byPath, in.NodeId); err != nil {
		return s.status(err)
	}
	at := coherence.Place{Dir: in.NodeId, Name: name}
	end := s.caches.BeginRemoval(&ctx.req, at)
	err := remove(ctx, s.backend.Cred(&in.Caller, 0), s.inode(in.NodeId), name)
	end(err)
	s.caches.ChangedEntries(at)
	return s.changed(ctx, err, in.NodeId)
}

// Rename implements fuse.RawFileSystem. A flag that is not known is refused (L14).
func (s *fileSystem) Rename(cancel <-chan struct{}, in *fuse.RenameIn, name, newName string) fuse.Status {
	switch in.Flags {
	case 0, unix.RENAME_NOREPLACE, unix.RENAME_EXCHANGE, unix.RENAME_WHITEOUT, unix.RENAME_WHITEOUT | unix.RENAME_NOREPLACE:
	default:
		return fuse.EINVAL
	}
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	if err := s.awaitDirLocks(ctx, changing|byPath, in.NodeId, in.Newdir); err != nil {
		return s.status(err)
	}
	from, to := s.entry(in.NodeId, name), s.entry(in.Newdir, newName)
	err := s.beforeMove(ctx, from)
	if err == nil && in.Flags == unix.RENAME_EXCHANGE {
		err = s.beforeMove(ctx, to)
	}
	if err != nil {
		return s.status(err)
	}
	source, target := coherence.Place{Dir: in.NodeId, Name: name}, coherence.Place{Dir: in.Newdir, Name: newName}
	defer s.caches.BeginRename(&ctx.req, source, target)()
	endRemoval := func(error) {}
	if in.Flags&(unix.RENAME_EXCHANGE|unix.RENAME_NOREPLACE) == 0 {
		endRemoval = s.caches.BeginRemoval(&ctx.req, target)
	}
	moved, err := s.backend.Rename(ctx, s.backend.Cred(&in.Caller, 0), from.Dir, name, to.Dir, newName, in.Flags)
	if endRemoval(err); err == nil {
		s.caches.Renamed(&ctx.req, moved[0], source, target)
	}
	if err == nil && moved[1] != 0 {
		s.caches.Renamed(&ctx.req, moved[1], target, source)
	}
	s.caches.ChangedEntries(source, target)
	return s.changed(ctx, err, in.NodeId, in.Newdir)
}
