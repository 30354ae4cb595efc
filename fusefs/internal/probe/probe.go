package probe

import (
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/fusefs/internal/sentinel"
	"github.com/distrifs/distrifs/fusefs/internal/transport"
	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/internal/syncx"
)

// Result describes a kernel.
type Result struct {
	Offered transport.Features
	Quirks  succession.Quirks
}

const (
	fileName, absentName = "file", "absent"
	fileNode             = 2

	pollPause   = 50 * time.Microsecond
	requestWait = time.Minute
)

// Run probes on the mount that mount makes; see package mountpoint.
func Run(mount func() (device, root int, err error)) (r Result, err error) {
	fd, root, err := mount()
	if err != nil {
		return r, err
	}
	defer unix.Close(root) // ends the mount, and so Serve
	log := slog.New(slog.DiscardHandler)
	p := &prober{RawFileSystem: fuse.NewDefaultRawFileSystem(), fd: fd, root: root}
	opts := &fuse.MountOptions{
		ExtraCapabilities: fuse.CAP_ASYNC_DIO, DisabledCapabilities: fuse.CAP_PASSTHROUGH | fuse.CAP_ALLOW_IDMAP,
		Logger: slog.NewLogLogger(log.Handler(), 0),
	}
	if p.kernel, err = transport.New(fd, p, opts, nil, log); err != nil {
		return r, err
	}
	if r.Offered, err = p.kernel.Init(); err != nil {
		return r, errors.Join(err, p.kernel.Close())
	}
	syncs := sentinel.NewProbe(p.kernel)
	locks, lockErr := p.notificationLocks(func() { go p.kernel.Serve() })
	expires, expireErr := p.negativeEntryExpires()
	lowers, readErr := p.shortCountLowersSize()
	r.Quirks = succession.Quirks{Probed: true, WeakExpiry: !locks || !expires, FragileCounts: !lowers, NoSyncFS: syncs.Fails(root)}
	return r, errors.Join(lockErr, expireErr, readErr)
}

// prober is the filesystem, and the caller that uses it.
type prober struct {
	fuse.RawFileSystem
	kernel   *transport.Device
	fd, root int
	misses   atomic.Int32
}

// notificationLocks reports whether the notification of an unknown name waits for a mkdir in its
// directory. It calls serve once it knows.
func (p *prober) notificationLocks(serve func()) (locks bool, err error) {
	made, notified, thread := make(chan struct{}), make(chan struct{}), make(chan uint32)
	go func() {
		defer close(made)
		_ = unix.Mkdirat(p.root, absentName, 0) // fails with ENOSYS
	}()
	err = p.awaitRequest() // its LOOKUP, which it sends with the lock held
	go func() {
		defer close(notified)
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		thread <- procfs.OwnThread()
		p.kernel.ExpireEntry(fuse.FUSE_ROOT_ID, "/")
	}()
	for notifier := <-thread; !syncx.IsClosed(notified); time.Sleep(pollPause) {
		// Where /proc does not show the thread, the negative entry decides: both faults came together.
		if (procfs.Threads{}).Notifier(notifier).Blocked() != procfs.No {
			locks = !syncx.IsClosed(notified)
			break
		}
	}
	serve()
	<-made
	<-notified
	return locks, err
}

func (p *prober) awaitRequest() error {
	for {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(p.fd), Events: unix.POLLIN}}, int(requestWait.Milliseconds()))
		if err == nil && n == 0 {
			return errors.New("mkdir sent no request")
		}
		if err != unix.EINTR {
			return err
		}
	}
}

// negativeEntryExpires reports whether a notification makes the kernel look up an absent name again.
func (p *prober) negativeEntryExpires() (bool, error) {
	missesAfterStat := func() (int32, error) {
		if err := unix.Fstatat(p.root, absentName, new(unix.Stat_t), 0); err != unix.ENOENT {
			return 0, fmt.Errorf("stat of an absent name: %v", err)
		}
		return p.misses.Load(), nil
	}
	before, err := missesAfterStat()
	if err != nil {
		return false, err
	}
	p.kernel.ExpireEntry(fuse.FUSE_ROOT_ID, absentName)
	after, err := missesAfterStat()
	return after > before, err
}

// shortCountLowersSize reads a file that has lost its only byte, after another inode was updated. A
// kernel that keeps the old size returns a zero.
func (p *prober) shortCountLowersSize() (bool, error) {
	fd, err := unix.Openat(p.root, fileName, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return false, fmt.Errorf("open: %w", err)
	}
	defer unix.Close(fd)
	if err := unix.Fstat(fd, new(unix.Stat_t)); err != nil { // so that the read needs no attributes
		return false, fmt.Errorf("fstat: %w", err)
	}
	p.kernel.InodeNotify(fuse.FUSE_ROOT_ID, -1, 0)
	n, err := unix.Read(fd, make([]byte, 1))
	if err != nil {
		return false, fmt.Errorf("read: %w", err)
	}
	return n == 0, nil
}

func attrOf(node uint64) fuse.Attr {
	if node == fileNode {
		return fuse.Attr{Ino: node, Mode: unix.S_IFREG | 0o444, Nlink: 1, Size: 1}
	}
	return fuse.Attr{Ino: node, Mode: unix.S_IFDIR | 0o777, Nlink: 2}
}

// Lookup implements fuse.RawFileSystem.
func (p *prober) Lookup(_ <-chan struct{}, _ *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	if out.SetEntryTimeout(time.Hour); name == fileName {
		out.NodeId, out.Attr = fileNode, attrOf(fileNode)
		out.SetAttrTimeout(time.Hour)
	} else {
		p.misses.Add(1)
	}
	return fuse.OK
}

// GetAttr implements fuse.RawFileSystem.
func (*prober) GetAttr(_ <-chan struct{}, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	out.Attr = attrOf(in.NodeId)
	out.SetTimeout(time.Hour)
	return fuse.OK
}

// Open implements fuse.RawFileSystem.
func (*prober) Open(<-chan struct{}, *fuse.OpenIn, *fuse.OpenOut) fuse.Status { return fuse.OK }

// Read implements fuse.RawFileSystem.
func (*prober) Read(<-chan struct{}, *fuse.ReadIn, []byte) (fuse.ReadResult, fuse.Status) {
	return fuse.ReadResultData(nil), fuse.OK
}
