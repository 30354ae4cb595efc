package sim

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/distrifs/distrifs/internal/disk"
)

// process is what is killed: its connections, and its way to the disk.
type process struct {
	host     string
	network  *network
	dead     atomic.Bool
	limits   *limits        // of its machine; nil for a client
	killed   chan struct{}  // closed when dead is set; nil for a client
	refusals map[string]int // dials in a row, by endpoint; guarded by network.mu

	mu    sync.Mutex // protects below
	conns []*conn
	locks []io.Closer
}

// limits are the resources that a machine lacks. They outlast its processes.
type limits struct {
	device uint64 // tells the master that its directories share their space; 0: unknown

	noDescriptors atomic.Int32  // faults in force that make every open, dial and accept fail
	ballast       atomic.Uint64 // percent of the disk that other data takes
	usable        atomic.Uint64 // bytes of a crowded disk that other data leaves; 0: it is not crowded
	speed         diskSpeed

	mu    sync.Mutex
	hooks []*diskHook // replaced, never modified
}

// diskHook runs before a process changes a file. It may block, or kill the process.
type diskHook func(p *process, name string)

func (l *limits) beforeChanges(hook diskHook) (remove func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hooks = append(slices.Clip(l.hooks), &hook)
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.hooks = slices.DeleteFunc(slices.Clone(l.hooks), func(h *diskHook) bool { return h == &hook })
	}
}

// change is run for a call that writes to the disk.
func (p *process) change(name string, call func() error) error {
	p.limits.mu.Lock()
	hooks := p.limits.hooks
	p.limits.mu.Unlock()
	for _, hook := range hooks {
		if !p.dead.Load() {
			(*hook)(p, name)
		}
	}
	return p.run(call)
}

// descriptor fails if the process cannot get a new file descriptor.
func (p *process) descriptor() error {
	if p.limits != nil && p.limits.noDescriptors.Load() > 0 {
		return syscall.EMFILE
	}
	return p.alive()
}

// open is run for a call that needs a new descriptor.
func (p *process) open(name string, call func() error) error {
	if err := p.descriptor(); err != nil {
		return &fs.PathError{Op: "open", Path: name, Err: err}
	}
	return call()
}

func (p *process) dial(ctx context.Context, address string) (net.Conn, error) {
	if err := p.descriptor(); errors.Is(err, syscall.EMFILE) {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	return p.network.dial(ctx, p, address)
}

func (p *process) own(c *conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.conns = append(p.conns, c)
}

// kill ends it: from now on nothing that its goroutines do is seen by anybody. Given
// back are the connections that it had; the other ends do not know yet.
func (p *process) kill() []*conn {
	if !p.dead.Swap(true) && p.killed != nil {
		close(p.killed)
	}
	p.mu.Lock()
	conns, locks := p.conns, p.locks
	p.conns, p.locks = nil, nil
	p.mu.Unlock()
	for _, c := range conns {
		c.cut()
	}
	for _, l := range locks {
		l.Close()
	}
	return conns
}

// processFS is a disk as a process sees it, until it is killed.
type processFS struct {
	process *process
	disk    *disk.Mem
}

func (p *process) alive() error {
	if p.dead.Load() {
		return fs.ErrClosed
	}
	return nil
}

func (f *processFS) OpenFile(name string, flag int, perm fs.FileMode) (disk.File, error) {
	var file disk.File
	err := f.process.open(name, func() (err error) { file, err = f.disk.OpenFile(name, flag, perm); return err })
	if err != nil {
		return nil, err
	}
	return &processFile{file, f.process}, nil
}

// run makes a call of a living process.
func (p *process) run(call func() error) error {
	if err := p.alive(); err != nil {
		return err
	}
	return call()
}

func (f *processFS) Mkdir(name string, perm fs.FileMode) error {
	return f.process.run(func() error { return f.disk.Mkdir(name, perm) })
}

func (f *processFS) MkdirAll(name string, perm fs.FileMode) error {
	return f.process.run(func() error { return f.disk.MkdirAll(name, perm) })
}

func (f *processFS) Remove(name string) error {
	return f.process.change(name, func() error { return f.disk.Remove(name) })
}

func (f *processFS) Rename(from, to string) error {
	return f.process.change(to, func() error { return f.disk.Rename(from, to) })
}

func (f *processFS) SyncDir(dir string) error {
	return f.process.open(dir, func() error {
		return f.process.sync(dir, func() error { return f.disk.SyncDir(dir) })
	})
}

func (f *processFS) ReadDir(name string) (list []fs.DirEntry, err error) {
	err = f.process.open(name, func() error { list, err = f.disk.ReadDir(name); return err })
	return list, err
}

func (f *processFS) Stat(name string) (info fs.FileInfo, err error) {
	err = f.process.run(func() error { info, err = f.disk.Stat(name); return err })
	return info, err
}

func (f *processFS) Usage(dir string) (total, free uint64, err error) {
	err = f.process.run(func() error { total, free, err = f.disk.Usage(dir); return err })
	if usable := f.process.limits.usable.Load(); usable > 0 {
		return crowdedDisk, usable - min(usable, total-free), err
	}
	return total, free - min(free, total/100*f.process.limits.ballast.Load()), err
}

func (f *processFS) Describe(string) (disk.FSInfo, error) {
	return disk.FSInfo{Device: f.process.limits.device}, nil
}

func (f *processFS) Lock(name string) (lock io.Closer, err error) {
	err = f.process.open(name, func() error { lock, err = f.disk.Lock(name); return err })
	if err != nil {
		return nil, err
	}
	f.process.mu.Lock()
	defer f.process.mu.Unlock()
	lock = closer(sync.OnceValue(lock.Close)) // a killed process must not release its successor's lock
	f.process.locks = append(f.process.locks, lock)
	return lock, nil
}

type closer func() error

func (c closer) Close() error { return c() }

// processFile is an open file of a process.
type processFile struct {
	disk.File
	process *process
}

func (f *processFile) ReadAt(p []byte, off int64) (n int, err error) {
	err = f.process.run(func() error { n, err = f.File.ReadAt(p, off); return err })
	return n, err
}

func (f *processFile) WriteAt(p []byte, off int64) (n int, err error) {
	err = f.process.change(f.Name(), func() error { n, err = f.File.WriteAt(p, off); return err })
	return n, err
}

func (f *processFile) Size() (n int64, err error) {
	err = f.process.run(func() error { n, err = f.File.Size(); return err })
	return n, err
}

func (f *processFile) Sync() error { return f.process.sync(f.Name(), f.File.Sync) }

func (f *processFile) SetMark(on bool) {
	if f.process.alive() == nil {
		f.File.SetMark(on)
	}
}

func (f *processFile) SyncAll() error { return f.process.run(f.File.SyncAll) }

func (f *processFile) WriteSynced(p []byte, off int64) error {
	return f.process.sync(f.Name(), func() error { return f.File.WriteSynced(p, off) })
}

func (f *processFile) Truncate(size int64) error {
	return f.process.change(f.Name(), func() error { return f.File.Truncate(size) })
}

func (f *processFile) Allocate(off, n int64) error {
	return f.process.run(func() error { return f.File.Allocate(off, n) })
}

func (f *processFile) PunchHole(off, n int64) error {
	return f.process.run(func() error { return f.File.PunchHole(off, n) })
}
