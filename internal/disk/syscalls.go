package disk

import (
	"io"
	"io/fs"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// System calls that may wait for the disk.
//
// A thread that sleeps in a system call keeps what Go computes with (one of GOMAXPROCS) until Go finds out, which can take
// 20 ms. Servers begin with one (cmd/internal/cli/processors.go): all others' requests would wait for the disk, too. So a call that
// is likely to wait gives it away first. To take it up again costs some microseconds, and another thread is woken: it does not
// pay where the disk is memory.

// worthwhile is how long a call has to take for that.
const worthwhile = 200 * time.Microsecond

// habit is what calls of one kind do: whether the last one has waited.
type habit struct{ waits atomic.Bool }

var opens, renames, removals, reads, writes, allocations, writeOuts, syncs habit

// call runs a system call.
//
//go:uintptrescapes
func call(h *habit, trap, a1, a2, a3, a4, a5, a6 uintptr) (int, error) {
	var n uintptr
	var errno syscall.Errno
	var took time.Duration
	if h.waits.Load() {
		n, errno, took = callAway(trap, a1, a2, a3, a4, a5, a6)
	} else {
		began := time.Now()
		n, _, errno = syscall.Syscall6(trap, a1, a2, a3, a4, a5, a6)
		took = time.Since(began)
	}
	if waits := took > worthwhile; waits != h.waits.Load() {
		h.waits.Store(waits)
	}
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}

// callAway runs a system call without what Go computes with. Nothing between its first call and its last may need it, so
// the time is asked of the kernel.
//
//go:uintptrescapes
//go:nosplit
//go:norace
func callAway(trap, a1, a2, a3, a4, a5, a6 uintptr) (n uintptr, errno syscall.Errno, took time.Duration) {
	var began, ended unix.Timespec
	runtimeEnterSyscallBlock()
	syscall.RawSyscall(unix.SYS_CLOCK_GETTIME, unix.CLOCK_MONOTONIC, uintptr(unsafe.Pointer(&began)), 0)
	n, _, errno = syscall.RawSyscall6(trap, a1, a2, a3, a4, a5, a6)
	syscall.RawSyscall(unix.SYS_CLOCK_GETTIME, unix.CLOCK_MONOTONIC, uintptr(unsafe.Pointer(&ended)), 0)
	runtimeExitSyscall()
	return n, errno, time.Duration(ended.Nano() - began.Nano())
}

// These two are how the runtime itself waits. It keeps them for others, gVisor among them (go.dev/issue/67401).

//go:linkname runtimeEnterSyscallBlock runtime.entersyscallblock
func runtimeEnterSyscallBlock()

//go:linkname runtimeExitSyscall runtime.exitsyscall
func runtimeExitSyscall()

func openat(dir int, name string, flag int, perm fs.FileMode) (fd int, err error) {
	path, err := unix.BytePtrFromString(name)
	if err != nil {
		return 0, err
	}
	return call(&opens, unix.SYS_OPENAT, uintptr(dir), uintptr(unsafe.Pointer(path)), uintptr(flag|unix.O_CLOEXEC|unix.O_LARGEFILE), uintptr(perm.Perm()), 0, 0)
}

func renameat(dir int, from, to string) error {
	old, err := unix.BytePtrFromString(from)
	if err != nil {
		return err
	}
	path, err := unix.BytePtrFromString(to)
	if err != nil {
		return err
	}
	_, err = call(&renames, unix.SYS_RENAMEAT2, uintptr(dir), uintptr(unsafe.Pointer(old)), uintptr(dir), uintptr(unsafe.Pointer(path)), 0, 0)
	return err
}

func unlinkat(dir int, name string) error {
	path, err := unix.BytePtrFromString(name)
	if err != nil {
		return err
	}
	_, err = call(&removals, unix.SYS_UNLINKAT, uintptr(dir), uintptr(unsafe.Pointer(path)), 0, 0, 0, 0)
	return err
}

func fdatasync(fd int) error {
	_, err := call(&syncs, unix.SYS_FDATASYNC, uintptr(fd), 0, 0, 0, 0, 0)
	return err
}

func syncfs(fd int) error {
	_, err := call(&syncs, unix.SYS_SYNCFS, uintptr(fd), 0, 0, 0, 0, 0)
	return err
}

func syncFileRange(fd int, off, n int64, flags int) error {
	_, err := call(&writeOuts, unix.SYS_SYNC_FILE_RANGE, uintptr(fd), uintptr(off), uintptr(n), uintptr(flags), 0, 0)
	return err
}

func fallocate(fd int, mode uint32, off, n int64) error {
	_, err := call(&allocations, unix.SYS_FALLOCATE, uintptr(fd), uintptr(mode), uintptr(off), uintptr(n), 0, 0)
	return err
}

func fsync(fd int) error {
	_, err := call(&syncs, unix.SYS_FSYNC, uintptr(fd), 0, 0, 0, 0, 0)
	return err
}

// pread takes at once what is in memory: only the rest is likely to wait. It returns less than was asked for with an error
// only, which is io.EOF at the end.
func pread(fd int, p []byte, off int64) (n int, err error) {
	if reads.waits.Load() {
		n, _ = unix.Preadv2(fd, [][]byte{p}, off, unix.RWF_NOWAIT) // whatever is wrong shows again
	}
	for n = max(n, 0); n < len(p); {
		more, err := call(&reads, unix.SYS_PREAD64, uintptr(fd), uintptr(unsafe.Pointer(&p[n])), uintptr(len(p)-n), uintptr(off)+uintptr(n), 0, 0)
		if err != nil {
			return n, err
		}
		if more == 0 {
			return n, io.EOF
		}
		n += more
	}
	return n, nil
}

// pwrite returns less than was to be written with an error only.
func pwrite(fd int, p []byte, off int64) (n int, err error) {
	for n < len(p) {
		more, err := call(&writes, unix.SYS_PWRITE64, uintptr(fd), uintptr(unsafe.Pointer(&p[n])), uintptr(len(p)-n), uintptr(off)+uintptr(n), 0, 0)
		if err == nil && more == 0 {
			err = io.ErrShortWrite
		}
		if err != nil {
			return n, err
		}
		n += more
	}
	return n, nil
}

// pwriteSynced writes bytes that are on the disk when it returns, perhaps less than it was given.
func pwriteSynced(fd int, p []byte, off int64) (int, error) {
	piece := &unix.Iovec{Base: unsafe.SliceData(p)}
	piece.SetLen(len(p))
	return call(&syncs, unix.SYS_PWRITEV2, uintptr(fd), uintptr(unsafe.Pointer(piece)), 1, uintptr(off), 0, unix.RWF_DSYNC)
}
