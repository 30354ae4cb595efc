package procfs

import (
	"log/slog"
	"os"
	"runtime"
	"strings"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/testsize"
)

// denyCallFiles makes pread(2) fail on this thread, as Yama does for /proc/TID/syscall. The thread
// ends with the test.
func denyCallFiles(t *testing.T) {
	runtime.LockOSThread()
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS},
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: unix.SYS_PREAD64, Jf: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EPERM)},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		t.Fatal(err)
	}
	if _, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, 0, uintptr(unsafe.Pointer(&program))); errno != 0 {
		t.Fatal(errno)
	}
}

func TestReadsAreKnownWithoutTheRightToTrace(t *testing.T) {
	testsize.Timers(t)
	inodeOf := func(path string) uint32 {
		var st unix.Stat_t
		if err := unix.Stat(path, &st); err != nil {
			t.Fatal(err)
		}
		return uint32(st.Ino)
	}
	const unmapped = 1<<32 - 1
	var log strings.Builder
	threads, thread := NewThreads(slog.New(slog.NewTextHandler(&log, nil))), uint32(os.Getpid())
	denyCallFiles(t)
	if threads.InRead(thread, unmapped) != Yes {
		t.Error("a thread is not known to read a file that it has not mapped")
	}
	if threads.InRead(thread, inodeOf("/proc/self/exe")) != Unknown {
		t.Error("what may be a page fault counts as a read")
	}
	if strings.Count(log.String(), "may not trace") != 1 {
		t.Errorf("want one warning, got:\n%s", &log)
	}
}
