package procfs

import (
	"bytes"
	"slices"
	"strconv"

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
	unix.SYS_FCHMODAT, unix.SYS_FCHOWNAT, unix.SYS_UTIMENSAT, unix.SYS_CHDIR,
}, legacyPathCalls...)

// inPathCall reports whether a thread is known to be blocked in one of pathCalls. Reading that takes
// the right to trace the thread; see proc_pid_syscall(5).
func inPathCall(thread uint32) bool {
	if thread == 0 || checkProc() != nil {
		return false
	}
	fd, err := unix.Open("/proc/"+strconv.FormatUint(uint64(thread), 10)+"/syscall", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	var text [256]byte
	for range maxRunningReads {
		n, err := unix.Pread(fd, text[:], 0)
		if err != nil {
			return false
		}
		if !bytes.HasPrefix(text[:n], []byte("running")) {
			return isPathCall(text[:n])
		}
		_, _, _ = unix.Syscall(unix.SYS_SCHED_YIELD, 0, 0, 0) // it has not gone to sleep yet
	}
	return false
}

const maxRunningReads = 4

func isPathCall(text []byte) bool {
	field, _, complete := bytes.Cut(text, []byte(" "))
	number, err := strconv.Atoi(string(field))
	// An io_uring worker shows the call during which it was created, but no program counter.
	inKernel := bytes.HasSuffix(text, []byte(" 0x0\n"))
	return complete && !inKernel && err == nil && slices.Contains(pathCalls, number)
}
