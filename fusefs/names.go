package fusefs

import (
	"context"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

const maxName = proto.MaxName

// Lookup implements fuse.RawFileSystem.
func (s *fileSystem) Lookup(cancel <-chan struct{}, in *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	ctx := s.begin(cancel, in)
	defer ctx.end()
	var attr client.Attr
	var err error
	var at entry
	switch name {
	case ".":
		attr, err = s.openHandle(ctx, s.inode(in.NodeId))
	case "..":
		attr, err = s.parentOf(ctx, s.inode(in.NodeId))
	default:
		at = entry{s.inode(in.NodeId), name}
		attr, err = s.backend.Find(ctx, s.cred(&in.Caller, 0), at.dir, name)
	}
	if err != nil {
		return s.absent(ctx, out, at, err)
	}
	s.settle(ctx, at, &attr)
	s.lookedIn.note(at.dir)
	s.fillEntry(ctx, out, fromLookup, at, &attr)
	s.notePlain(ctx, &attr)
	return fuse.OK
}

// absent answers a lookup that found nothing. Under a lease the kernel may keep that.
func (s *fileSystem) absent(ctx *call, out *fuse.EntryOut, at entry, err error) fuse.Status {
	if proto.KindOf(err) != proto.NotFound || at == (entry{}) || s.backend.CacheTTL() > 0 {
		return s.status(err)
	}
	ttl, _ := s.leaseEntry(ctx, at, 0, false)
	if ttl == 0 {
		return s.status(err)
	}
	*out = fuse.EntryOut{}
	out.SetEntryTimeout(ttl)
	return fuse.OK
}

// Forget implements fuse.RawFileSystem.
func (s *fileSystem) Forget(node, lookups uint64) {
	if s.nodes.forget(node, lookups) {
		// Older kernels lose track of a notification when they evict the inode.
		go s.invalidateAttrs(context.Background(), node)
	}
}

// Mkdir implements fuse.RawFileSystem.
func (s *fileSystem) Mkdir(cancel <-chan struct{}, in *fuse.MkdirIn, name string, out *fuse.EntryOut) fuse.Status {
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	attr, err := s.backend.Mkdir(ctx, s.cred(&in.Caller, in.Umask), s.inode(in.NodeId), name, in.Mode)
	if err == nil {
		s.homes.told(attr.Inode, entry{s.inode(in.NodeId), name})
	}
	return s.newEntry(ctx, out, &in.InHeader, name, &attr, err)
}

// Mknod implements fuse.RawFileSystem.
func (s *fileSystem) Mknod(cancel <-chan struct{}, in *fuse.MknodIn, name string, out *fuse.EntryOut) fuse.Status {
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	attr, err := s.backend.Mknod(ctx, s.cred(&in.Caller, in.Umask), s.inode(in.NodeId), name, in.Mode, in.Rdev)
	return s.newEntry(ctx, out, &in.InHeader, name, &attr, err)
}

// Symlink implements fuse.RawFileSystem.
func (s *fileSystem) Symlink(cancel <-chan struct{}, in *fuse.InHeader, target, name string, out *fuse.EntryOut) fuse.Status {
	ctx := s.begin(cancel, in)
	defer ctx.end()
	attr, err := s.backend.Symlink(ctx, s.cred(&in.Caller, 0), s.inode(in.NodeId), name, target)
	return s.newEntry(ctx, out, in, name, &attr, err)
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
	attr, err := s.backend.Link(ctx, s.cred(&in.Caller, 0), s.inode(in.Oldnodeid), s.inode(in.NodeId), name)
	status := s.newEntry(ctx, out, &in.InHeader, name, &attr, err)
	out.SetAttrTimeout(0) // the kernel takes this answer also when it was told meanwhile that the file has changed
	return status
}

// Unlink implements fuse.RawFileSystem.
func (s *fileSystem) Unlink(cancel <-chan struct{}, in *fuse.InHeader, name string) fuse.Status {
	ctx := s.begin(cancel, in)
	defer ctx.end()
	return s.changed(ctx, s.backend.Unlink(ctx, s.cred(&in.Caller, 0), s.inode(in.NodeId), name), in.NodeId)
}

// Rmdir implements fuse.RawFileSystem.
func (s *fileSystem) Rmdir(cancel <-chan struct{}, in *fuse.InHeader, name string) fuse.Status {
	ctx := s.begin(cancel, in)
	defer ctx.end()
	return s.changed(ctx, s.backend.Rmdir(ctx, s.cred(&in.Caller, 0), s.inode(in.NodeId), name), in.NodeId)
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
	defer s.beginRename(ctx, entry{s.inode(in.NodeId), name}, entry{s.inode(in.Newdir), newName})()
	if in.NodeId != in.Newdir {
		defer s.renames.begin()()
	}
	moved, err := s.backend.Rename(ctx, s.cred(&in.Caller, 0), s.inode(in.NodeId), name, s.inode(in.Newdir), newName, in.Flags)
	return s.changed(ctx, err, in.NodeId, in.Newdir, s.node(moved[0]), s.node(moved[1]))
}
