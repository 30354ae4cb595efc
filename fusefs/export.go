package fusefs

import (
	"context"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/proto"
)

// A file handle (name_to_handle_at, NFS exports) holds a node and its generation. To open one that
// is not cached, the kernel looks up "." in the node, whatever its type. To connect a directory to
// the root, it looks up ".." and lists the parent. Inode numbers are never reused, so a handle
// outlives the mount and the servers. The kernel requires CAP_DAC_READ_SEARCH to open one.

// openHandle returns the inode of a handle. As on a local filesystem, an unlinked one is stale.
//
// So is a file that overlayfs seeks as the origin of a copy, which it can do without. It would keep a dentry
// that has no name, and that the kernel therefore never revalidates (fuse_dentry_revalidate).
func (s *fileSystem) openHandle(ctx *call, ino proto.InodeID) (client.Attr, error) {
	attr, err := s.backend.GetAttr(ctx, ino)
	switch {
	case err != nil:
	case attr.Nlink == 0:
		err = backend.Stale("open by handle", ino, "the file was removed")
	case !attr.IsDir() && s.threads.OpensHandle(ctx.Thread()) == procfs.No:
		err = backend.Stale("open by handle", ino, "a stacked filesystem cannot use the dentry")
	}
	return attr, err
}

// parentOf returns a directory's parent. It is Stale outside the mounted subtree.
func (s *fileSystem) parentOf(ctx context.Context, ino proto.InodeID) (client.Attr, error) {
	if ino == s.root {
		return s.backend.GetAttr(ctx, ino)
	}
	attr, err := s.backend.Lookup(ctx, backend.Privileged, ino, "..")
	if err == nil && (attr.Inode == ino || attr.Inode == proto.RootInode && s.root != proto.RootInode) {
		err = backend.Stale("look up parent", ino, "the directory was removed or is outside the mounted subtree")
	}
	return attr, err
}

// generation returns what the kernel compares with a handle's. It expects 0 for the root. It never
// uses a directory again that it has removed, so one from the trash must look like another.
func (s *fileSystem) generation(attr *client.Attr) uint64 {
	switch {
	case attr.Inode == s.root:
		return 0
	case attr.Revived:
		return uint64(attr.Inode.Generation() ^ 1<<31)
	}
	return uint64(attr.Inode.Generation())
}
