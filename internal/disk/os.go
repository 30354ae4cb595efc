//go:build linux

package disk

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// OS is the machine's own filesystem.
var OS FS = osFS{}

type osFS struct{}

func (osFS) OpenFile(name string, flag int, perm fs.FileMode) (File, error) {
	f, err := openFile(name, flag, perm)
	if err != nil {
		return nil, err
	}
	return openedWith(f, flag), nil
}

// openFile leaves out what os.OpenFile does for files that can be polled, which costs five
// system calls.
func openFile(name string, flag int, perm fs.FileMode) (*os.File, error) {
	var fd int
	err := retry(func() (err error) {
		fd, err = openat(unix.AT_FDCWD, name, flag, perm)
		return err
	})
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: err}
	}
	return os.NewFile(uintptr(fd), name), nil
}

func openat(dir int, name string, flag int, perm fs.FileMode) (fd int, err error) {
	return unix.Openat(dir, name, flag|unix.O_CLOEXEC, uint32(perm.Perm()))
}

func (osFS) Mkdir(name string, perm fs.FileMode) error    { return os.Mkdir(name, perm) }
func (osFS) MkdirAll(name string, perm fs.FileMode) error { return os.MkdirAll(name, perm) }
func (osFS) ReadDir(name string) ([]fs.DirEntry, error)   { return os.ReadDir(name) }
func (osFS) Stat(name string) (fs.FileInfo, error)        { return os.Stat(name) }
func (osFS) Remove(name string) error                     { return os.Remove(name) }

func (osFS) Rename(from, to string) error {
	if err := retry(func() error { return unix.Rename(from, to) }); err != nil {
		return &os.LinkError{Op: "rename", Old: from, New: to, Err: err}
	}
	return nil
}

type openFunc func(name string, flag int, perm fs.FileMode) (*os.File, error)

func (osFS) SyncDir(dir string) error { return syncDir(openFile, dir) }

// syncDir is fsync: fdatasync may leave names out.
func syncDir(open openFunc, dir string) error {
	f, err := open(dir, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	return errors.Join(osFile{File: f}.syncWith("fsync", unix.Fsync), f.Close())
}

func (osFS) Usage(dir string) (total, free uint64, err error) {
	var st unix.Statfs_t
	if err := retry(func() error { return unix.Statfs(dir, &st) }); err != nil {
		return 0, 0, &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}
	return st.Blocks * uint64(st.Bsize), st.Bavail * uint64(st.Bsize), nil
}

func (osFS) Lock(name string) (io.Closer, error) { return lock(openFile, name) }

func lock(open openFunc, name string) (io.Closer, error) {
	f, err := open(name, os.O_RDWR|os.O_CREATE, PrivateFile)
	if err != nil {
		return nil, err
	}
	if err := lockFile(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// LockShared excludes Lock on an existing file without changing it. Like Lock, it does not wait.
func LockShared(fsys FS, name string) (io.Closer, error) {
	f, err := fsys.OpenFile(name, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	real, ok := f.(osFile)
	if !ok { // the lock of a test double leaves its file unchanged
		defer f.Close()
		return fsys.Lock(name)
	}
	if err := flock(real.File, unix.LOCK_SH); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func flock(f *os.File, how int) error {
	err := osFile{File: f}.control("flock", func(fd int) error { return unix.Flock(fd, how|unix.LOCK_NB) })
	if errors.Is(err, unix.EWOULDBLOCK) {
		pid := make([]byte, 32)
		n, _ := f.ReadAt(pid, 0) // EOF is the normal end; an unreadable pid is an unknown one
		return inUse(f.Name(), strings.TrimSpace(string(pid[:n])))
	}
	return err
}

func lockFile(f *os.File) error {
	err := flock(f, unix.LOCK_EX)
	if err != nil {
		return err
	}
	if err = f.Truncate(0); err == nil {
		_, err = f.WriteAt([]byte(strconv.Itoa(os.Getpid())+"\n"), 0)
	}
	if IsFull(err) {
		return nil // the pid only improves an error message
	}
	return err
}

// Opened is a file that was opened by other means.
func Opened(f *os.File) File { return osFile{File: f} }

// osFile puts the calls that package os lacks on top of *os.File.
type osFile struct {
	*os.File
	fresh *atomic.Bool // this open has created the file, and nothing has synced it; may be nil
}

func openedWith(f *os.File, flag int) File {
	opened := osFile{File: f}
	if flag&os.O_EXCL != 0 {
		opened.fresh = new(atomic.Bool)
		opened.fresh.Store(true)
	}
	return opened
}

func (f osFile) Sync() error {
	return f.syncWith("fdatasync", unix.Fdatasync)
}

// WriteAt differs from os.File's in that it counts the bytes of a partial write that then fails,
// as on a full disk.
func (f osFile) WriteAt(p []byte, off int64) (n int, err error) {
	err = f.control("write", func(fd int) error {
		for n < len(p) {
			more, err := unix.Pwrite(fd, p[n:], off+int64(n))
			if err != nil {
				return err
			}
			if more == 0 {
				return io.ErrShortWrite
			}
			n += more
		}
		return nil
	})
	return n, err
}

func (f osFile) WriteSynced(p []byte, off int64) error {
	for len(p) > 0 {
		n := 0
		err := f.syncWith("write synced", func(fd int) (err error) {
			n, err = unix.Pwritev2(fd, [][]byte{p}, off, unix.RWF_DSYNC)
			return err
		})
		if errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.ENOSYS) {
			if _, err = f.WriteAt(p, off); err == nil {
				err = f.Sync()
			}
			return err
		}
		if err != nil {
			return err
		}
		p, off = p[n:], off+int64(n)
	}
	return nil
}

func (f osFile) WriteOut(off, n int64) {
	_ = f.control("write out", func(fd int) error { return unix.SyncFileRange(fd, off, n, unix.SYNC_FILE_RANGE_WRITE) }) // the next sync tells
}

func (f osFile) SyncAll() error {
	if !syncfsTells() {
		return errors.ErrUnsupported
	}
	return f.syncfs()
}

var syncfsTells = sync.OnceValue(func() bool {
	var name unix.Utsname
	return unix.Uname(&name) == nil && syncfsReportsErrors(unix.ByteSliceToString(name.Release[:]))
})

// syncfsReportsErrors judges a kernel release. Linux reports failed write-back of data from 5.8,
// but ignores a failure of the filesystem's own sync, such as its journal commit, before 5.17.
func syncfsReportsErrors(release string) bool {
	var major, minor int
	n, _ := fmt.Sscanf(release, "%d.%d", &major, &minor)
	return n == 2 && (major > 5 || major == 5 && minor >= 17)
}

func (f osFile) Size() (int64, error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

func (f osFile) Allocate(off, n int64) error {
	if n == 0 {
		return nil
	}
	err := f.control("fallocate", func(fd int) error { return unix.Fallocate(fd, 0, off, n) })
	if !errors.Is(err, unix.EOPNOTSUPP) {
		return err
	}
	size, err := f.Size() // this filesystem cannot reserve: at least give the size
	if err != nil || size >= off+n {
		return err
	}
	return f.Truncate(off + n)
}

func (f osFile) PunchHole(off, n int64) error {
	if n == 0 {
		return nil
	}
	const mode = unix.FALLOC_FL_PUNCH_HOLE | unix.FALLOC_FL_KEEP_SIZE
	err := f.control("punch hole", func(fd int) error { return unix.Fallocate(fd, mode, off, n) })
	if !errors.Is(err, unix.EOPNOTSUPP) {
		return err
	}
	return f.zero(off, n) // this filesystem has no holes: zeros read the same
}

// aheadStep is what Linux reads ahead at least when it is asked to: of more it may leave out the rest.
const aheadStep = 128 << 10

func (f osFile) ReadAhead(n int64) {
	for off := int64(0); off < n; off += aheadStep {
		err := f.control("read ahead", func(fd int) error { return unix.Fadvise(fd, off, aheadStep, unix.FADV_WILLNEED) })
		if err != nil {
			return
		}
	}
}

func (f osFile) evict() {
	_ = f.control("evict", func(fd int) error { return unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED) }) // it is only advice
}

func (f osFile) prefetch(off, n int64) {
	_ = f.control("prefetch", func(fd int) error { return unix.Fadvise(fd, off, n, unix.FADV_WILLNEED) }) // it is only advice
}

func (f osFile) zero(off, n int64) error {
	size, err := f.Size()
	if err != nil {
		return err
	}
	zeros := make([]byte, 64<<10)
	for end := min(off+n, size); off < end; {
		wrote, err := f.WriteAt(zeros[:min(int64(len(zeros)), end-off)], off)
		if err != nil {
			return err
		}
		off += int64(wrote)
	}
	return nil
}

// control runs a system call on the descriptor, which cannot be closed meanwhile.
func (f osFile) control(op string, call func(fd int) error) error {
	conn, err := f.SyscallConn()
	if err != nil {
		return err
	}
	var callErr error
	if err := conn.Control(func(fd uintptr) {
		callErr = retry(func() error { return call(int(fd)) })
	}); err != nil {
		return err
	}
	if callErr == nil {
		return nil
	}
	return &fs.PathError{Op: op, Path: f.Name(), Err: callErr}
}

// retry repeats a call that a signal interrupted, which changes nothing: it ends
// with the first other answer.
func retry(call func() error) error {
	for {
		if err := call(); err != unix.EINTR {
			return err
		}
	}
}
