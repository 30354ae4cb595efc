package procfs

import (
	"fmt"
	"log/slog"
	"path/filepath"
	"runtime"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestCallsThatReturnAttributesAreNoPathCalls(t *testing.T) {
	for text, want := range map[string]Answer{
		fmt.Sprint(unix.SYS_OPENAT, " 0xffffff9c"):                               Yes,
		fmt.Sprint(unix.SYS_STATX, " 0xffffff9c"):                                Unknown,
		fmt.Sprint(unix.SYS_FSTAT, " 0x3"):                                       Unknown,
		fmt.Sprint(unix.SYS_OPENAT):                                              Unknown,
		fmt.Sprint(unix.SYS_OPENAT, " 0xffffff9c 0x1 0x0 0x0 0x0 0x0 0x0 0x0\n"): Unknown,
		fmt.Sprint(unix.SYS_STATX, " 0x1 0x7f0c1e2f8a07\n"):                      No,
		"-1 0x7ffc": Unknown,
		"running\n": Unknown,
	} {
		if got := isPathCall([]byte(text)); got != want {
			t.Errorf("%q: %v", text, got)
		}
	}
}

func TestAmbiguousNumbersCountOnlyFor64BitCode(t *testing.T) {
	for _, number := range widePathCalls {
		for counter, want := range map[string]Answer{"0xf7fc4579": Unknown, "0x7f0c1e2f8a07": Yes} {
			if got := isPathCall(fmt.Append(nil, number, " 0x1 0x0 0x0 0x0 0x0 0x0 0xffd0 ", counter, "\n")); got != want {
				t.Errorf("call %d at %s: %v", number, counter, got)
			}
		}
	}
}

func TestACallInDoubtMayRename(t *testing.T) {
	const rest = " 0x1 0x0 0x0 0x0 0x0 0x0 0xffd0 0x4012ab\n"
	calls := map[string]Answer{
		fmt.Sprint(unix.SYS_OPENAT, rest):                                 answer(len(compatRenameCalls) > 0, false),
		fmt.Sprint(unix.SYS_RENAMEAT2|1<<30, rest):                        Unknown,
		fmt.Sprint(unix.SYS_OPENAT, " 0x1 0x0 0x0 0x0 0x0 0x0 0x0 0x0\n"): Unknown,
		"-1 0x7ffc 0x4012ab\n":                                            Unknown,
		"":                                                                Unknown,
	}
	for _, number := range slices.Concat(renameCalls, compatRenameCalls) {
		calls[fmt.Sprint(number, rest)] = answer(slices.Contains(renameCalls, number), true)
	}
	for text, want := range calls {
		if got := isOneOfAnyABI([]byte(text), renameCalls, compatRenameCalls); got != want {
			t.Errorf("%q: %v", text, got)
		}
	}
}

func TestWhichCallsStartAgain(t *testing.T) {
	const rest = " 0x0 0x0 0x0 0x0 0xffd0 0x7f0c1e2f8a07\n"
	for text, want := range map[string]Answer{
		fmt.Sprint(unix.SYS_OPENAT, " 0x3 0x1000", rest):    Yes,
		fmt.Sprint(unix.SYS_UTIMENSAT, " 0x3 0x1000", rest): Yes,
		fmt.Sprint(unix.SYS_UTIMENSAT, " 0x3 0x0", rest):    Unknown,
		fmt.Sprint(unix.SYS_CONNECT, " 0x3 0x1000", rest):   Unknown,
		fmt.Sprint(unix.SYS_MKDIRAT, " 0x3 0x1000", rest):   No,
		"": Unknown,
	} {
		if got := isRestartable([]byte(text)); got != want {
			t.Errorf("%q: %v", text, got)
		}
	}
}

func TestAThreadInOpenIsRecognized(t *testing.T) {
	fifo := filepath.Join(t.TempDir(), "fifo")
	if err := unix.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	threads, opened := make(chan int), make(chan int)
	go func() {
		runtime.LockOSThread()
		threads <- unix.Gettid()
		fd, err := unix.Open(fifo, unix.O_RDONLY, 0) // waits for a writer
		for err == unix.EINTR {
			fd, err = unix.Open(fifo, unix.O_RDONLY, 0)
		}
		opened <- fd
	}()
	thread, inPathCall := uint32(<-threads), NewThreads(slog.Default()).InPathCall
	for limit := time.Now().Add(time.Minute); inPathCall(thread) != Yes; time.Sleep(time.Millisecond) {
		if time.Now().After(limit) {
			t.Error("a thread that waits in open(2) is not recognized")
			break
		}
	}
	writer, _ := unix.Open(fifo, unix.O_WRONLY, 0)
	unix.Close(writer)
	unix.Close(<-opened)
	if inPathCall(0) != Unknown || inPathCall(1<<30) != Unknown {
		t.Error("an unknown thread is in a path call")
	}
}

func TestDescriptorOf(t *testing.T) {
	const rest = " 0x1 0x2 0x3 0x4 0x5 0x7ffc00000000 0x7f0000000000\n"
	for text, want := range map[string]int{
		fmt.Sprint(unix.SYS_PREAD64, " 0x11", rest):     17,
		fmt.Sprint(unix.SYS_STATX, " 0xffffff9c", rest): -1, // AT_FDCWD
		fmt.Sprint(unix.SYS_LSEEK, " 0x11", rest):       -1, // it holds the inode's lock
		"running\n":                    -1,
		fmt.Sprint(unix.SYS_READ, " "): -1,
	} {
		if fd, known := descriptorOf([]byte(text)); known != (want >= 0) || known && fd != want {
			t.Errorf("%q: %d, %v", text, fd, known)
		}
	}
}
