package fusefs

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/fusefs/internal/mountpoint"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/proto"
)

// Reading restartXattr of a mount's root restarts it. The request takes no lock in the kernel and needs
// no master, and the successor answers it. The value is restartOK and its program, or an error.
const (
	restartXattr = "system.distrifs.restart"
	restartOK    = "+"
	maxRestart   = 4096 // bytes of the value
)

// restarter answers such requests. Its fields are set before the first.
type restarter struct {
	start      func(context.Context) error // nil: the mount has no keeper
	program    string
	unanswered map[uint64]bool // the requests of the predecessor
	crashed    bool
	serving    chan struct{} // closed once a successor has started
}

func (s *fileSystem) restartMount(cancel <-chan struct{}, in *fuse.InHeader, dest []byte) (uint32, fuse.Status) {
	r, outcome := &s.restart, ""
	switch {
	case !s.mayRestart(&in.Caller):
		return 0, fuse.EPERM
	case r.start == nil:
		return 0, fuse.ENOATTR
	case len(dest) < maxRestart:
		return maxRestart, fuse.ERANGE
	case r.unanswered[in.Unique] && r.crashed:
		outcome = "the mount crashed meanwhile, and now runs " + r.program
	case r.unanswered[in.Unique]:
		outcome = restartOK + r.program
		s.requests.WillBlock(in.Unique)
		<-r.serving // so that an unmount may follow
	default:
		ctx := s.begin(cancel, in)
		defer ctx.end()
		s.requests.SetAside(in.Unique, func() { outcome = fmt.Sprintf("%v; the mount goes on as before", r.start(ctx)) })
	}
	return uint32(copy(dest[:maxRestart], outcome)), fuse.OK
}

// mayRestart admits the mount's owner and root, but not the root of an unprivileged container.
func (s *fileSystem) mayRestart(caller *fuse.Caller) bool {
	if user := s.userOf(caller); user != 0 {
		return int(user) == os.Getuid()
	}
	return s.threads.Status(caller.Pid).Has(procfs.CapSysAdmin) != procfs.No
}

// Restart makes the mount at dir switch to the program that is now installed where it was started
// from, and describes the new process. Open files, mappings and locks stay. If it fails, the old
// process goes on. Only the end of the calling process interrupts it. A mount made by the function Mount
// cannot restart.
func Restart(dir string) (program string, err error) {
	path, err := mountpoint.Resolve(dir)
	if err != nil {
		return "", err
	}
	value := make([]byte, maxRestart)
	_, err = unix.Getxattr(path, mounts.DescriptionXattr, nil)
	if errors.Is(err, unix.ENOTCONN) {
		return "", proto.E(proto.Invalid, "restart", path, "all processes of the mount are gone; mount it again")
	}
	if _, mounted, _ := mounts.At(path); !mounted || err != nil && !errors.Is(err, unix.EACCES) {
		return "", proto.E(proto.Invalid, "restart", path, "not the mount point of a DistriFS mount")
	}
	n, err := unix.Getxattr(path, restartXattr, value)
	switch {
	case errors.Is(err, unix.EPERM), errors.Is(err, unix.EACCES):
		return "", proto.E(proto.NotPermitted, "restart", path, "only root and the user who mounted it may; for a user's mount, run this as that user")
	case errors.Is(err, unix.ENODATA), errors.Is(err, unix.EOPNOTSUPP):
		return "", proto.E(proto.NotSupported, "restart", path, "it was mounted by a release that cannot restart; unmount it and mount again once")
	case err != nil:
		return "", fmt.Errorf("restart %s: %w", path, err)
	}
	program, ok := strings.CutPrefix(string(value[:n]), restartOK)
	if !ok {
		return "", fmt.Errorf("restart %s: %s", path, program)
	}
	return program, nil
}
