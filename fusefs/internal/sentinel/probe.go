package sentinel

import (
	"errors"
	"os"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/fusefs/internal/transport"
)

// Probe tries the sentinel on a private mount.
type Probe struct {
	files
	helper  helper
	flushed atomic.Bool
}

// NewProbe precedes Serve.
func NewProbe(kernel *transport.Device) *Probe {
	p := &Probe{}
	p.kernel = kernel
	p.writeBack = func(thread uint32) { // before Linux 5.16, the helper's close cleans the inode
		if thread != p.helper.pid.Load() {
			p.flushed.Store(true)
		}
	}
	kernel.SetSentinel(p)
	return p
}

// Cover implements transport.Sentinel.
func (*Probe) Cover(transport.Request, uint64) error { return nil }

// Fails reports whether the kernel has shown that syncfs does not reach the mount with this root.
func (p *Probe) Fails(root int) bool {
	if !mayDirty() {
		return false
	}
	fd, err := unix.FcntlInt(uintptr(root), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return false
	}
	p.helper.file = os.NewFile(uintptr(fd), "root")
	defer p.helper.close()
	defer p.setRound(nil)
	p.helper.mu.Lock()
	defer p.helper.mu.Unlock()
	err = p.helper.run(job{kind: jobProbe, device: "-"})
	return !errors.Is(err, errNoHelper) && (err != nil || !p.flushed.Load())
}

// probe is the helper's part.
func probe(root int) error {
	if err := dirty(root, -1); err != nil {
		return err
	}
	fd, err := unix.Openat(root, dirName+"/"+failingName, unix.O_RDONLY, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return unix.Syncfs(fd)
}
