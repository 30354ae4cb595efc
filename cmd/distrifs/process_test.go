//go:build linux

package main

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"
)

// headless is a mode of the test binary in which its first thread ends, and others go on.
const headless = "headless"

func init() {
	if os.Getenv("SERVER_TEST_MODE") == headless {
		runtime.LockOSThread() // main runs in the first thread
	}
}

func endFirstThread() {
	go func() { select {} }()
	_, _, _ = syscall.RawSyscall(syscall.SYS_EXIT, 0, 0, 0)
}

// A process that was killed runs until its last thread is gone: until then its folder is locked.
func TestAProcessRunsUntilItsLastThreadEnds(t *testing.T) {
	cmd := exec.Command(os.Args[0], "thread")
	cmd.Env = append(os.Environ(), "SERVER_TEST_MODE="+headless)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	p := process{Pid: cmd.Process.Pid}
	p.Started, _ = startTime(p.Pid)
	for dead := false; !dead; time.Sleep(time.Millisecond) {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.Pid))
		if err != nil {
			t.Fatal(err)
		}
		dead = strings.Contains(string(text), ") Z ")
	}
	if !p.runs() {
		t.Error("it counts as gone while threads of it run")
	}
	if err := cmd.Process.Signal(syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	if _, err := cmd.Process.Wait(); err != nil {
		t.Fatal(err)
	}
	if p.runs() {
		t.Error("it counts as running afterwards")
	}
}
