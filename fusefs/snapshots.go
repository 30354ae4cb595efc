package fusefs

import (
	"context"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// shownMode is the mode that the kernel gets. It opens a device without asking the mount, so a device
// node in a snapshot, which may have been withdrawn since, has no permission bits. Without group bits
// the kernel ignores its ACL too.
func shownMode(attr *client.Attr) uint32 {
	if kind := attr.Mode & unix.S_IFMT; attr.Inode.InSnapshot() && (kind == unix.S_IFCHR || kind == unix.S_IFBLK) {
		return kind
	}
	return attr.Mode
}

// mayBeClosedTo reports whether the master must be asked before a caller lists a directory. The mode
// does not show that a snapshot is closed to users, but the master leases nothing in one that is.
func (s *fileSystem) mayBeClosedTo(ctx context.Context, caller *fuse.Caller, dir proto.InodeID) bool {
	if caller.Uid == 0 || !dir.InSnapshot() {
		return false
	}
	attr, err := s.backend.GetAttr(ctx, dir)
	return err != nil || s.backend.CacheTTL() > 0 || s.backend.AttrTTL(&attr) == 0
}
