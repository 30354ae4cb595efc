package fusefs

import (
	"context"
	"os"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/proto"
)

// syncAll answers a read of mounts.SyncXattr. Only those who may unmount may ask, because a failure
// can be reported only once. A hard mount answers EINPROGRESS if the servers save nothing.
func (s *fileSystem) syncAll(cancel <-chan struct{}, in *fuse.InHeader) fuse.Status {
	if user := s.userOf(&in.Caller); user != 0 && int(user) != os.Getuid() {
		return fuse.EACCES
	}
	ctx := s.begin(cancel, in)
	defer ctx.end()
	defer s.syncs.sentinel.Settle()
	s.toucher.Close()
	saving, stop := s.untilStall(ctx)
	defer stop()
	err := s.syncRoot(saving, in.Unique)
	if proto.KindOf(err) == proto.Interrupted && ctx.Err() == nil {
		return fuse.Status(unix.EINPROGRESS)
	}
	return s.status(err)
}

// umount(8) probes its target with stat and statfs. If both succeed, it takes the type for plain
// "fuse" and skips our helper, which would have waited for unsaved data. If either fails, it reads
// the mount table and runs the helper. So its statfs is refused, and its stat does not wait long
// for a master. Without /proc the helper may be skipped, and the mount saves its data afterwards.

// umountPatience bounds the wait of umount(8) for the root's attributes.
const umountPatience = 2 * time.Second

// getAttr returns the attributes for a GETATTR.
func (s *fileSystem) getAttr(c *call, node uint64) (client.Attr, error) {
	if node != fuse.FUSE_ROOT_ID || s.threads.IsUmount(c.Thread()) != procfs.Yes {
		return s.backend.GetAttr(c, s.inode(node))
	}
	ctx, cancel := context.WithTimeout(c, umountPatience)
	defer cancel()
	attr, err := s.backend.GetAttr(ctx, s.inode(node))
	if err != nil && ctx.Err() != nil {
		err = proto.E(proto.IO, "stat", "/", "the master does not answer")
	}
	return attr, err
}
