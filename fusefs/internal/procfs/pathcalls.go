package procfs

import (
	"bytes"
	"log/slog"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// In a contended directory the client has only a search lease, so size and times are unknown. The
// kernel sends the same GETATTR for stat(2) and for the permission checks of a path walk, two of
// them for one create. The caller's system call tells them apart: if it returns no attributes, the
// mount replies from the search lease, with a timeout of 0 so that no later stat sees the reply.
// In any doubt the mount asks the master.

// pathCalls walk a path and return no attributes. No call of a 32-bit program that does return them
// has one of these numbers.
var pathCalls = append([]int{
	unix.SYS_OPENAT, unix.SYS_OPENAT2, unix.SYS_MKDIRAT, unix.SYS_MKNODAT, unix.SYS_SYMLINKAT, unix.SYS_LINKAT,
	unix.SYS_UNLINKAT, unix.SYS_RENAMEAT2, unix.SYS_READLINKAT, unix.SYS_FACCESSAT, unix.SYS_FACCESSAT2,
	unix.SYS_FCHMODAT, unix.SYS_FCHOWNAT, unix.SYS_UTIMENSAT, unix.SYS_CHDIR, unix.SYS_GETXATTR, unix.SYS_LGETXATTR,
}, legacyPathCalls...)

// callFiles keeps a file open for each recent caller, because opening costs more than reading.
// A file belongs to its thread, not to the number, and each read checks the right to trace it.
type callFiles [16]callFile

type callFile struct {
	mu   sync.Mutex
	key  uint64
	file *os.File // closed by the garbage collector once the mount is gone
}

func (c *callFiles) of(thread uint32) *callFile { return &c[thread%uint32(len(c))] }

// use calls try with the file of a key, and with a newly opened one if that fails.
func (f *callFile) use(key uint64, open func() (int, error), try func(fd int) error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.file != nil {
		if f.key == key && try(int(f.file.Fd())) == nil {
			return nil
		}
		_ = f.file.Close() // nothing was written
		f.file = nil
	}
	fd, err := open()
	if err != nil {
		return err
	}
	f.key, f.file = key, os.NewFile(uintptr(fd), "thread")
	return try(fd)
}

// readCall returns the length of the text.
func (c *callFiles) readCall(thread uint32, text []byte) (n int, err error) {
	err = c.of(thread).use(uint64(thread), func() (int, error) {
		return unix.Open(pathOf(thread, "syscall"), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	}, func(fd int) (err error) {
		n, err = unix.Pread(fd, text, 0)
		return err
	})
	return max(n, 0), err
}

// callReader finds out which system call a thread is in. That takes the right to trace the thread; see
// proc_pid_syscall(5).
type callReader struct {
	files  callFiles
	log    *slog.Logger
	warned sync.Once
}

// readCalls copy a file's pages, and can return EINTR.
var readCalls = []int{
	unix.SYS_READ, unix.SYS_PREAD64, unix.SYS_READV, unix.SYS_PREADV, unix.SYS_PREADV2, unix.SYS_SENDFILE, unix.SYS_SPLICE,
}

// droppingCalls only drop pages, map them or write them back. No call of a 32-bit program that reads an open file
// has one of these numbers.
var droppingCalls = append([]int{
	unix.SYS_OPENAT, unix.SYS_STATX, unix.SYS_MSYNC, unix.SYS_MUNMAP, unix.SYS_MMAP, unix.SYS_MADVISE, unix.SYS_MLOCK,
}, legacyQueryCalls...)

// lockingCalls take an inode's lock, and copy from no file. The same holds for their numbers.
var lockingCalls = []int{
	unix.SYS_WRITE, unix.SYS_PWRITE64, unix.SYS_WRITEV, unix.SYS_PWRITEV, unix.SYS_PWRITEV2, unix.SYS_LINKAT,
	unix.SYS_UTIMENSAT, unix.SYS_FTRUNCATE, unix.SYS_FALLOCATE, unix.SYS_FSYNC, unix.SYS_FDATASYNC, unix.SYS_LSEEK,
}

// queryCalls read a file or its attributes, and have a descriptor as their first argument.
var queryCalls = append([]int{
	unix.SYS_READ, unix.SYS_PREAD64, unix.SYS_READV, unix.SYS_PREADV, unix.SYS_PREADV2, unix.SYS_STATX,
}, legacyQueryCalls...)

// chownCalls change an owner. No call of a 32-bit program that writes data has one of these numbers.
var chownCalls = append([]int{unix.SYS_FCHOWN, unix.SYS_FCHOWNAT}, legacyChownCalls...)

// renameCalls rename. No call of a 32-bit program that keeps a directory has one of these numbers.
var renameCalls = append([]int{unix.SYS_RENAMEAT2}, legacyRenameCalls...)

// handleCalls may open a file handle.
var handleCalls = []int{unix.SYS_OPEN_BY_HANDLE_AT, unix.SYS_IO_URING_ENTER}

// restartableLookups start again after any ESTALE (retry_estale).
var restartableLookups = append([]int{
	unix.SYS_OPENAT, unix.SYS_OPENAT2, unix.SYS_STATX, unix.SYS_FACCESSAT, unix.SYS_FACCESSAT2, unix.SYS_READLINKAT,
	unix.SYS_UNLINKAT, unix.SYS_RENAMEAT2, unix.SYS_FCHMODAT, unix.SYS_FCHMODAT2, unix.SYS_FCHOWNAT, unix.SYS_CHDIR, unix.SYS_EXECVE,
	unix.SYS_TRUNCATE, unix.SYS_SETXATTR, unix.SYS_LSETXATTR, unix.SYS_REMOVEXATTR, unix.SYS_LREMOVEXATTR,
}, legacyLookups...)

// creations do not if the lookup of the new name fails (filename_create).
var creations = append([]int{unix.SYS_MKDIRAT, unix.SYS_MKNODAT, unix.SYS_SYMLINKAT, unix.SYS_LINKAT, unix.SYS_BIND}, legacyCreations...)

// awaitCall is blockedIn for an answer that decides which call gets an error. It waits for a caller that
// was preempted before it went to sleep.
func (c *callReader) awaitCall(thread uint32) []byte {
	return c.awaitCallFor(thread, 20*time.Millisecond)
}

func (c *callReader) awaitCallFor(thread uint32, patience time.Duration) []byte {
	const pause = 200 * time.Microsecond
	buffer := make([]byte, 256)
	for range patience / pause {
		if text, _ := c.blockedIn(thread, buffer); !isRunning(text) {
			return text
		}
		time.Sleep(pause)
	}
	return nil
}

// blockedIn reads a thread's system call into a buffer. The result is empty if that is unknown. It
// yields a few times to a caller that has sent its request but has not gone to sleep yet.
func (c *callReader) blockedIn(thread uint32, buffer []byte) (text []byte, denied bool) {
	const yields = 4
	if c == nil || thread == 0 || checkProc() != nil {
		return nil, false
	}
	for n := 0; ; n++ {
		length, err := c.files.readCall(thread, buffer)
		if err == unix.EPERM {
			c.warned.Do(func() {
				c.log.Warn("the mount may not trace its callers; mount as root, or see kernel.yama.ptrace_scope",
					"effect", "contended directories are slower, and without reliable short reads a program that "+
						"maps a file can read zeros while another mount truncates it")
			})
			return nil, true
		}
		if text = buffer[:length]; !isRunning(text) || n == yields {
			return text, false
		}
		_, _, _ = unix.Syscall(unix.SYS_SCHED_YIELD, 0, 0, 0)
	}
}

func isRunning(text []byte) bool { return bytes.HasPrefix(text, []byte("running")) }

// programsCall parses the call's number, six arguments, the stack pointer and the program counter. It
// fails unless a program has made the call.
func programsCall(text []byte) (number int, ok bool) {
	field, _, complete := bytes.Cut(text, []byte(" "))
	number, err := strconv.Atoi(string(field))
	if err != nil {
		return -1, false
	}
	// An io_uring worker shows the call during which it was created, but no program counter.
	inKernel := bytes.HasSuffix(text, []byte(" 0x0\n"))
	return number, complete && !inKernel && number >= 0
}

// isWide reports whether the program counter is beyond 4 GiB. Otherwise the call may be a 32-bit one,
// whose number means something else.
func isWide(text []byte) bool { return len(text)-bytes.LastIndexByte(text, ' ') > len(" 0xffffffff\n") }

func isOneOf(text []byte, calls ...int) Answer {
	number, ok := programsCall(text)
	if slices.Contains(calls, number) {
		return Yes
	}
	return answer(ok && isWide(text), false)
}

// copiesNoPage says Yes for a page fault outside a system call too. The kernel then shows -1 and two pointers.
func copiesNoPage(text []byte, unannounced bool) Answer {
	faults := bytes.HasPrefix(text, []byte("-1 ")) && !bytes.HasSuffix(text, []byte(" 0x0\n"))
	if faults || unannounced && isOneOf(text, queryCalls...) == Yes {
		return Yes
	}
	return isOneOf(text, droppingCalls...)
}

func descriptorOf(text []byte) (fd int, known bool) {
	fields := bytes.Fields(text)
	if len(fields) < 2 || isOneOf(text, queryCalls...) != Yes {
		return 0, false
	}
	first, err := strconv.ParseUint(string(fields[1]), 0, 31) // fails for AT_FDCWD
	return int(first), err == nil
}

func isRestartable(text []byte) Answer {
	if fields := bytes.Fields(text); len(fields) > 2 && isOneOf(text, unix.SYS_UTIMENSAT) == Yes {
		return answer(string(fields[2]) != "0x0", true) // futimens passes no path
	}
	restarts := isOneOf(text, restartableLookups...) == Yes
	return answer(restarts || isOneOf(text, creations...) == Yes, restarts)
}

func isPathCall(text []byte) Answer {
	number, ok := programsCall(text)
	listed := slices.Contains(pathCalls, number)
	return answer(ok && (listed || isWide(text)), listed || slices.Contains(widePathCalls, number))
}

// isOneOfAnyABI also says No for a narrow call, unless the architecture's 32-bit calls are not listed.
func isOneOfAnyABI(text []byte, calls, compat []int) Answer {
	const x32Bit = 1 << 30 // that ABI adds it to the numbers of amd64
	if isOneOf(text, calls...) == Yes {
		return Yes
	}
	number, ok := programsCall(text)
	may := slices.Contains(calls, number&^x32Bit) || slices.Contains(compat, number)
	return answer(ok && len(compat) > 0 && !may, false)
}
