package coherence

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
)

func init() { cluster.Register("statx through io_uring", statxThroughRing) }

// statx through io_uring returns the current mtime of a contended directory. The kernel runs it on
// a worker thread, for which /proc shows the system call during which that thread was created.
func TestStatxThroughIOURingIsCurrent(t *testing.T) { // G4
	r, err := newRing()
	if err != nil {
		t.Skipf("the kernel does not offer io_uring: %v", err)
	}
	r.close()
	inBothNamespaces(t, "statx through io_uring")
}

func statxThroughRing(mounts []string) error {
	c := &check{}
	for _, during := range []string{"io_uring_enter", "openat"} {
		done := make(chan error)
		go func() {
			runtime.LockOSThread() // never unlocked: workers belong to the submitting thread
			done <- checkRingMtimes(filepath.Join(mounts[0], during), filepath.Join(mounts[1], during), during == "openat")
		}()
		c.done(<-done, "worker created during "+during)
	}
	return c.err()
}

func checkRingMtimes(there, here string, workerFromOpen bool) error {
	r, err := newRing()
	if err != nil {
		return err
	}
	defer r.close()
	if workerFromOpen {
		r.createWorkerDuringOpen()
	}
	orPanic(os.Mkdir(there, 0o755))
	dir := mustOpen(here, ".", unix.O_RDONLY|unix.O_DIRECTORY)
	defer unix.Close(dir)
	for i := range 30 {
		orPanic(os.WriteFile(filepath.Join(here, fmt.Sprint("here-", i)), nil, 0o644))
		_, err := os.Stat(here)
		orPanic(err)
		orPanic(os.WriteFile(filepath.Join(there, fmt.Sprint("there-", i)), nil, 0o644))
		var want unix.Statx_t
		orPanic(unix.Statx(unix.AT_FDCWD, there, 0, unix.STATX_MTIME, &want))

		from, path := unix.AT_FDCWD, here
		if i%3 > 0 {
			from, path = dir, []string{1: "", 2: "."}[i%3]
		}
		r.submit(r.statx(from, path))
		if err := r.await(); err != nil {
			return fmt.Errorf("statx of %q: %w", path, err)
		}
		if got := r.result.Mtime; got != want.Mtime {
			return fmt.Errorf("change %d: statx of %q gives mtime %d.%09d, want %d.%09d",
				i, path, got.Sec, got.Nsec, want.Mtime.Sec, want.Mtime.Nsec)
		}
	}
	return nil
}

// The structures and constants of io_uring_setup(2) and io_uring_enter(2).
type (
	ringParams struct {
		sqEntries, cqEntries uint32
		_                    [8]uint32
		sq                   struct{ head, tail, _, _, _, _, array, _, _, _ uint32 }
		cq                   struct{ head, tail, _, _, _, cqes, _, _, _, _ uint32 }
	}
	submission struct {
		opcode, flags uint8
		_             uint16
		fd            int32
		addr2, addr   uint64
		length        uint32
		opFlags       uint32
		_             [4]uint64
	}
)

const (
	ringSubmissionsOffset = 0x10000000
	ringCompletionSize    = 16
	ringOpPollAdd         = 6
	ringOpStatx           = 21
	ringOpWrite           = 23
	ringLinkNext          = 1 << 2
	ringEnterGetEvents    = 1
)

// ring is a minimal io_uring for one thread, with at most one statx in flight.
type ring struct {
	fd                 int
	params             ringParams
	queues, submission []byte
	pinner             runtime.Pinner

	path   *[unix.PathMax]byte
	result *unix.Statx_t
}

func newRing() (*ring, error) {
	r := &ring{path: new([unix.PathMax]byte), result: new(unix.Statx_t)}
	fd, _, errno := unix.Syscall(unix.SYS_IO_URING_SETUP, 4, uintptr(unsafe.Pointer(&r.params)), 0)
	if errno != 0 {
		return nil, os.NewSyscallError("io_uring_setup", errno)
	}
	r.fd = int(fd)
	r.pinner.Pin(r.path)
	r.pinner.Pin(r.result)
	const readWrite = unix.PROT_READ | unix.PROT_WRITE
	r.queues = mapShared(r.fd, int(r.params.sq.array+4*r.params.sqEntries), readWrite) // both, since Linux 5.4
	var err error
	r.submission, err = unix.Mmap(r.fd, ringSubmissionsOffset, int(r.params.sqEntries)*int(unsafe.Sizeof(submission{})), readWrite, unix.MAP_SHARED)
	orPanic(err)
	return r, nil
}

func (r *ring) close() {
	unix.Munmap(r.queues)
	unix.Munmap(r.submission)
	unix.Close(r.fd)
	r.pinner.Unpin()
}

func (r *ring) word(offset uint32) *atomic.Uint32 {
	return (*atomic.Uint32)(unsafe.Pointer(&r.queues[offset]))
}

func (r *ring) statx(dir int, path string) submission {
	copy(r.path[:], path+"\x00")
	return submission{
		opcode: ringOpStatx, fd: int32(dir), length: unix.STATX_BASIC_STATS, opFlags: unix.AT_EMPTY_PATH,
		addr: uint64(uintptr(unsafe.Pointer(r.path))), addr2: uint64(uintptr(unsafe.Pointer(r.result))),
	}
}

func (r *ring) enter(submit, complete, flags int) {
	_, _, errno := unix.Syscall6(unix.SYS_IO_URING_ENTER, uintptr(r.fd), uintptr(submit), uintptr(complete), uintptr(flags), 0, 0)
	if errno != 0 && errno != unix.EINTR {
		panic(os.NewSyscallError("io_uring_enter", errno))
	}
}

func (r *ring) submit(requests ...submission) {
	slots := unsafe.Slice((*submission)(unsafe.Pointer(&r.submission[0])), r.params.sqEntries)
	tail := r.word(r.params.sq.tail)
	for _, request := range requests {
		slot := tail.Load() % r.params.sqEntries
		slots[slot] = request
		r.word(r.params.sq.array + 4*slot).Store(slot)
		tail.Add(1)
	}
	r.enter(len(requests), 0, 0)
}

func (r *ring) completed() uint32 {
	return r.word(r.params.cq.tail).Load() - r.word(r.params.cq.head).Load()
}

// await consumes the next completion.
func (r *ring) await() error {
	_, err := r.awaitCount()
	return err
}

func (r *ring) awaitCount() (int, error) {
	for r.completed() == 0 {
		r.enter(0, 1, ringEnterGetEvents)
	}
	head := r.word(r.params.cq.head)
	result := int32(r.word(r.params.cq.cqes + head.Load()%r.params.cqEntries*ringCompletionSize + 8).Load())
	head.Add(1)
	if result < 0 {
		return 0, unix.Errno(-result)
	}
	return int(result), nil
}

// createWorkerDuringOpen starts the ring's first statx while this thread is blocked in the open of
// a FIFO. The statx is linked to a poll, which another goroutine completes at that moment.
func (r *ring) createWorkerDuringOpen() {
	dir, err := os.MkdirTemp("", "distrifs-fifo-")
	orPanic(err)
	defer os.RemoveAll(dir)
	orPanic(unix.Mkfifo(filepath.Join(dir, "fifo"), 0o600))
	trigger, err := unix.Eventfd(0, 0)
	orPanic(err)
	defer unix.Close(trigger)
	poll := submission{opcode: ringOpPollAdd, flags: ringLinkNext, fd: int32(trigger), opFlags: unix.POLLIN}
	r.submit(poll, r.statx(unix.AT_FDCWD, dir))

	state := fmt.Sprintf("/proc/self/task/%d/syscall", unix.Gettid())
	go func() {
		for inOpen := false; !inOpen; time.Sleep(time.Millisecond) {
			text, err := os.ReadFile(state)
			orPanic(err)
			inOpen = strings.HasPrefix(string(text), fmt.Sprint(unix.SYS_OPENAT, " "))
		}
		_, err := unix.Write(trigger, []byte{1, 0, 0, 0, 0, 0, 0, 0})
		orPanic(err)
		for r.completed() < 2 {
			time.Sleep(time.Millisecond)
		}
		unix.Close(mustOpen(dir, "fifo", unix.O_WRONLY))
	}()
	unix.Close(mustOpen(dir, "fifo", unix.O_RDONLY))
	orPanic(r.await())
	orPanic(r.await())
}
