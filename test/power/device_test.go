package power

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/internal/expect"
)

// supply powers the devices of a site, and serves them as the files of a FUSE mount.
type supply struct {
	fs.Inode
	path    string
	devices int // so far

	flushes sync.RWMutex // see hold
	held    atomic.Bool
	trigger atomic.Pointer[trigger] // may be nil
}

// newSupply mounts FUSE itself, because go-fuse would let child processes inherit the descriptor.
// They would then hang for good if the test died.
func newSupply(t *testing.T) *supply {
	s := &supply{path: t.TempDir()}
	fd, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	expect.NoError(t, err)
	expect.NoError(t, unix.Mount("devices", s.path, "fuse", 0, fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0", fd)))
	t.Cleanup(func() { expect.NoError(t, unix.Unmount(s.path, unix.MNT_DETACH)) })
	_, err = fs.Mount(fmt.Sprint("/dev/fd/", fd), s, &fs.Options{MountOptions: fuse.MountOptions{MaxWrite: 1 << 20, DisableSplice: true}})
	expect.NoError(t, err)
	return s
}

// hold is the instant of a cut. No flush completes until release, so nothing more is acknowledged as
// durable.
func (s *supply) hold() {
	s.flushes.Lock()
	s.held.Store(true)
}

func (s *supply) release() {
	if s.held.Swap(false) {
		s.flushes.Unlock()
	}
}

// attach returns a device and its file. The name is new, so the kernel has nothing cached of it.
func (s *supply) attach(medium *os.File, mountPoint string) (d *device, path string) {
	d = &device{supply: s, mountPoint: mountPoint, cache: newWriteCache(medium)}
	s.devices++
	name := fmt.Sprint(s.devices)
	s.AddChild(name, s.NewPersistentInode(context.Background(), d, fs.StableAttr{}), false)
	return d, s.path + "/" + name
}

// A device is the file below a loop device, from one boot to the next. The loop driver turns each
// flush into an fsync.
//
// Without power it goes on answering, so that its filesystem unmounts cleanly, but stores nothing.
type device struct {
	fs.Inode
	supply     *supply
	mountPoint string

	mu        sync.Mutex
	cache     *writeCache
	lastFlush bool    // the power fails during the next flush
	off       bool    // it has failed
	unflushed []block // when it failed
}

func (d *device) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Mode, out.Size = 0o600, diskBytes
	return 0
}

func (d *device) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return nil, fuse.FOPEN_DIRECT_IO, 0
}

func (d *device) Read(_ context.Context, _ fs.FileHandle, p []byte, off int64) (fuse.ReadResult, syscall.Errno) {
	d.mu.Lock()
	defer d.mu.Unlock()
	p = p[:min(int64(len(p)), max(0, diskBytes-off))]
	return fuse.ReadResultData(p), fs.ToErrno(d.cache.read(p, off))
}

func (d *device) Write(_ context.Context, _ fs.FileHandle, p []byte, off int64) (uint32, syscall.Errno) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return uint32(len(p)), fs.ToErrno(d.cache.write(p, off))
}

func (d *device) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno {
	if t := d.supply.trigger.Load(); t != nil {
		t.beforeFlush(d.mountPoint, d.cachedBlocks())
	}
	d.supply.flushes.RLock()
	defer d.supply.flushes.RUnlock()
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.lastFlush {
		d.powerOffLocked()
	}
	if d.off {
		return 0
	}
	return fs.ToErrno(d.cache.flush())
}

func (d *device) cachedBlocks() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.cache.writes)
}

func (d *device) powerOff() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.powerOffLocked()
}

func (d *device) powerOffLocked() {
	if !d.off {
		d.off, d.unflushed = true, d.cache.writes
	}
}

func (d *device) powerOffInNextFlush() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lastFlush = true
}

// loseCache leaves the medium as the cut did. The filesystem must be unmounted.
func (d *device) loseCache(random *rand.Rand) (kept, unflushed int, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.powerOffLocked()
	writes := survivors(random, d.unflushed)
	kept, unflushed, d.unflushed = len(writes), len(d.unflushed), nil
	return kept, unflushed, d.cache.keepOnly(writes)
}
