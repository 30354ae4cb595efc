package procfs

import (
	"os"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestThreadStatus(t *testing.T) {
	const text = "Name:\tx\nPid:\t5\nGroups:\t4 24 1000 \nSigPnd:\t0000000000000000\nShdPnd:\t%\nSigBlk:\t0000000000000000\nSigIgn:\t0000000000001000\nSigCgt:\t0000000000000002\n"
	for pending, want := range map[string]bool{
		"0000000000000000": false,
		"0000000000000100": true,  // SIGKILL
		"0000000000004000": true,  // SIGTERM
		"0000000000000002": false, // SIGINT has a handler
		"0000000000001000": false, // SIGPIPE is ignored
		"0000000000400000": false, // SIGURG does nothing
		"0000000000000004": true,  // SIGQUIT
	} {
		status := parseStatus([]byte(strings.Replace(text, "%", pending, 1)))
		if got := status.dying(); got != answer(true, want) {
			t.Errorf("pending %s: dying %v", pending, got)
		}
		if len(status.Groups) != 3 || status.Groups[2] != 1000 {
			t.Errorf("groups %v", status.Groups)
		}
	}
	if (Threads{}).Dying(uint32(os.Getpid())) != No {
		t.Error("this process is said to be dying")
	}
	if (Threads{}).Dying(1<<31-1) != Unknown {
		t.Error("a thread that cannot be inspected is said to be dying")
	}
}

func TestThreadActivity(t *testing.T) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if own := readActivity(uint32(unix.Gettid())); own.state != 'R' || own.ProgressedSince(own) != No {
		t.Errorf("this thread: %+v", own)
	}
	got := parseActivity([]byte("5 (a) S (b) R 1 2 3 4 5 6 7 8 9 10 70 80 0 0"))
	if got != (Activity{state: 'R', flags: 6, user: 70, system: 80}) {
		t.Errorf("parsed %+v", got)
	}
}

// FuzzThreadStatus: no input makes the parsers panic or allocate more than its size.
func FuzzThreadStatus(f *testing.F) {
	f.Add("Groups:\t0 4294967295 -1 99999999999\nSigPnd:\t0000000000000100\nShdPnd: ffffffffffffffffff\nSigBlk:\n:\n")
	f.Fuzz(func(t *testing.T, text string) {
		if ranges := parseIDMap([]byte(text)); len(ranges) > len(text) {
			t.Fatalf("%d ranges from %d bytes", len(ranges), len(text))
		}
		if status := parseStatus([]byte(text)); len(status.Groups) > len(text) {
			t.Fatalf("%d groups from %d bytes", len(status.Groups), len(text))
		}
	})
}
