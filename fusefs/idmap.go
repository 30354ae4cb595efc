package fusefs

import (
	"os"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/fusefs/internal/transport"
	"github.com/distrifs/distrifs/proto"
)

// Containers with user namespaces need ID-mapped mounts, which a filesystem must allow in its reply
// to INIT. From then on the kernel leaves the user and group out of all requests but those that
// create an inode, on every mount of the filesystem (fuse_get_req). Package authz makes up for
// that.

// checkIDMap fails if the option idmap cannot be honored whatever the kernel.
func (o *Options) checkIDMap() error {
	switch {
	case !o.IDMap:
		return nil
	case os.Geteuid() != 0:
		return badOption("idmap", "it needs root")
	case o.rootSquash: // which rests on knowing for sure who is root
		return badOption("idmap", "these credentials squash root")
	}
	return nil
}

// suitsIDMaps reports whether a new mount allows ID-mapped mounts without being told to.
func suitsIDMaps(opts *Options, device string) bool {
	return os.Geteuid() == 0 && !opts.rootSquash && !opts.NoIDMap && procfs.HasOutsiders(device) == procfs.No
}

// allowsIDMaps reports what the first worker has replied to INIT.
func allowsIDMaps(initReply []byte) bool { return transport.Granted(initReply, fuse.CAP_ALLOW_IDMAP) }

// searchCred is the credential of a request that only reads an inode. Outside snapshots the
// kernel's check is all that matters, so it need not be exact.
func (s *fileSystem) searchCred(caller *fuse.Caller, ino proto.InodeID, name string) client.Cred {
	if ino.InSnapshot() || ino.IsSnapshotDir() || name == proto.SnapshotDir {
		return s.backend.ReadCred(caller, true)
	}
	return s.backend.RecentCred(caller)
}

// userOf returns a caller's own user, which no ID mapping changes, or procfs.NoID.
func (s *fileSystem) userOf(caller *fuse.Caller) uint32 {
	if caller.Uid != procfs.NoID {
		return caller.Uid
	}
	return s.threads.Status(caller.Pid).User()
}

// userOfThread returns the user as whom a thread has lately used the filesystem, or procfs.NoID.
func (s *fileSystem) userOfThread(thread uint32) uint32 {
	return s.backend.RecentCred(&fuse.Caller{Owner: fuse.Owner{Uid: procfs.NoID, Gid: procfs.NoID}, Pid: thread}).UID
}
