package fusefs

import (
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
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
