package procfs

import (
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"
)

func TestQuestionsOnActivity(t *testing.T) {
	untraced := Activity{state: 'D'}
	for a, want := range map[Activity][3]Answer{
		{}:       {Unknown, Unknown, Unknown},
		Idle:     {Yes, No, No},
		Running:  {No, No, No},
		Blocked:  {No, Yes, No},
		OnPage:   {No, Yes, Yes},
		untraced: {No, Yes, Unknown},
	} {
		if got := [3]Answer{a.Idle(), a.Blocked(), a.WaitsForPage()}; got != want {
			t.Errorf("%+v: idle, blocked and on a page: %v, want %v", a, got, want)
		}
	}
	for where, want := range map[string]Answer{"folio_wait_bit_common": Yes, "__lock_page": Yes, "rwsem_down_write_slowpath": No, "0": Unknown, "": Unknown} {
		if got := isPageWait([]byte(where)); got != want {
			t.Errorf("wchan %q: %v, want %v", where, got, want)
		}
	}
	if readActivity(1<<31-1).Idle() != Yes || readActivity(0).Idle() != Unknown {
		t.Error("a thread that is gone must be idle, and an outsider unknown")
	}
}

func TestProgress(t *testing.T) {
	busy := Activity{state: 'R', user: 2}
	for pair, want := range map[[2]Activity]Answer{
		{Idle, Running}:                     Yes,
		{Running, Idle}:                     Yes,
		{{}, Blocked}:                       Yes,
		{Running, busy}:                     Yes,
		{Blocked, {state: 'R', system: 20}}: Yes,
		{Running, {state: 'R', user: 1, system: 19}}: No,
		{{}, busy}:    Unknown,
		{Running, {}}: Unknown,
	} {
		if got := pair[1].ProgressedSince(pair[0]); got != want {
			t.Errorf("%+v: %v, want %v", pair, got, want)
		}
	}
}

// InClose, InChown and InRead differ only in their lists.
func TestQuestionsOnCalls(t *testing.T) {
	const wide, narrow = " 0x1 0x0 0x0 0x0 0x0 0x0 0xffd0 0x7f0c1e2f8a07\n", " 0x1 0x0 0x0 0x0 0x0 0x0 0xffd0 0x4012ab\n"
	for _, calls := range [][]int{{unix.SYS_CLOSE}, chownCalls, readCalls} {
		for text, want := range map[string]Answer{
			fmt.Sprint(calls[0], wide):          Yes,
			fmt.Sprint(calls[0], narrow):        Yes,
			fmt.Sprint(unix.SYS_OPENAT, wide):   No,
			fmt.Sprint(unix.SYS_OPENAT, narrow): Unknown,
			"running\n":                         Unknown,
			"":                                  Unknown,
		} {
			if got := isOneOf([]byte(text), calls...); got != want {
				t.Errorf("%q in %v: %v, want %v", text, calls, got, want)
			}
		}
	}
	threads := NewThreads(slog.Default())
	for i, got := range []Answer{threads.InClose(0), threads.InChown(0), threads.InLockingCall(0), threads.InRename(0), threads.OpensHandle(0), threads.CopiesNoPage(0, true), threads.InRead(0, 1), threads.IsUmount(0), threads.Dying(0)} {
		if got != Unknown {
			t.Errorf("question %d about an outsider: %v", i, got)
		}
	}
}

func TestWhichSleepersCopyNoPage(t *testing.T) {
	const rest = " 0x1 0x0 0x0 0x0 0x0 0x0 0xffd0 0x7f0c1e2f8a07\n"
	for text, want := range map[string][2]Answer{ // of any thread, and of one that has not announced a read
		"-1 0xffd0 0x4012ab\n":                     {Yes, Yes},
		"-1 0x0 0x0\n":                             {Unknown, Unknown}, // a thread of the kernel
		fmt.Sprint(unix.SYS_MSYNC, rest):           {Yes, Yes},
		fmt.Sprint(unix.SYS_OPENAT, rest):          {Yes, Yes},
		fmt.Sprint(unix.SYS_PREAD64, rest):         {No, Yes},
		fmt.Sprint(unix.SYS_SENDFILE, rest):        {No, No},
		fmt.Sprint(unix.SYS_COPY_FILE_RANGE, rest): {No, No},
		"running\n": {Unknown, Unknown},
	} {
		if got := [2]Answer{copiesNoPage([]byte(text), false), copiesNoPage([]byte(text), true)}; got != want {
			t.Errorf("%q: %v, want %v", text, got, want)
		}
	}
}

func TestUmountIsKnownByItsName(t *testing.T) {
	threads := NewThreads(slog.Default())
	if !threads.visible {
		t.Skip("/proc hides threads")
	}
	runtime.LockOSThread() // the renamed thread ends with the test
	for name, want := range map[string]Answer{"umount": Yes, "umount2": No} {
		if err := os.WriteFile("/proc/thread-self/comm", []byte(name), 0); err != nil {
			t.Fatal(err)
		}
		if got := threads.IsUmount(uint32(unix.Gettid())); got != want {
			t.Errorf("%s: %v, want %v", name, got, want)
		}
	}
}

func TestQuestionsOnRights(t *testing.T) {
	const need = CapFOwner | CapFSetID
	container := &userNamespace{idRanges{{0, 1000, 10}}, idRanges{{0, 1000, 10}}}
	for s, want := range map[*Status][5]Answer{
		nil:                       {Unknown, Unknown, Unknown, Unknown, Unknown},
		{}:                        {No, No, No, No, No},
		{capabilities: CapFOwner}: {No, No, No, No, Yes},
		{capabilities: need}:      {Yes, Yes, Yes, Yes, Yes},
		{capabilities: need, namespace: container}: {Yes, Yes, No, No, Yes},
	} {
		got := [5]Answer{s.Has(need), s.HasOver(need, 1000, 1009), s.HasOver(need, 1000, 5), s.HasGlobally(need), s.HasFileCapabilities()}
		if got != want {
			t.Errorf("%+v: %v, want %v", s, got, want)
		}
	}
}

func TestKernelThreadsHaveNoUser(t *testing.T) {
	var hidden *Status
	user, nfsd := Status{FSUID: 5, process: 7}, Status{FSUID: 5, kernel: true}
	if user.User() != 5 || nfsd.User() != NoID || hidden.User() != NoID || user.ProcessID() != 7 || hidden.ProcessID() != 0 {
		t.Error("wrong user or process")
	}
	if ViewOf([]Status{user}, NoID) == nil || ViewOf([]Status{user}, 6) != nil || ViewOf([]Status{nfsd}, NoID) != nil || ViewOf([]Status{nfsd}, 5) == nil {
		t.Error("wrong view")
	}
}

func TestOutsiders(t *testing.T) {
	const table = "30 1 0:57 / /a rw shared:3 - fuse a rw\n31 1 0:58 / /b rw - fuse b rw\n"
	if !propagates(table, "0:57") || propagates(table, "0:58") {
		t.Error("only the shared mount propagates")
	}
	if got := HasOutsiders("0:0"); got != answer(true, !showsAllThreads()) {
		t.Errorf("a device without mounts: %v", got)
	}
	procForeign.Store(true)
	defer procForeign.Store(false)
	if got := HasOutsiders("0:0"); got != Yes {
		t.Errorf("with the /proc of another namespace: %v", got)
	}
}

func TestOwnThreadsShowAmongHiddenCallers(t *testing.T) {
	procForeign.Store(true)
	defer procForeign.Store(false)
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if got := (Threads{}).Notifier(OwnThread()).Blocked(); got != No {
		t.Errorf("whether this thread is blocked: %v", got)
	}
}

func TestNotifierIsBlockedOnlyInItsWrite(t *testing.T) {
	const rest = " 0x0 0x1 0x2 0x3 0x4 0x5 0x7ffc00000000 0x401000\n"
	for call, want := range map[string]Answer{
		fmt.Sprint(unix.SYS_WRITE, rest):   Yes,
		fmt.Sprint(unix.SYS_WRITEV, rest):  Yes,
		"":                                 Yes, // unknown
		fmt.Sprint(unix.SYS_MADVISE, rest): No,
		"-1 0x7ffc00000000 0x401000\n":     No, // a page fault
		"running\n":                        No,
	} {
		if got := notifierIn([]byte(call), Blocked).Blocked(); got != want {
			t.Errorf("in %q: %v", call, got)
		}
	}
}
