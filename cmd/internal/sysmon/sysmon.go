package sysmon

import (
	"bytes"
	"context"
	"errors"
	"os"
	"runtime"
	"strconv"
	"time"
)

const (
	slack         = "1000000" // nanoseconds
	checkInterval = time.Second
)

// Relax gives the monitor thread timer slack, and keeps it from spreading until ctx ends. It needs
// CAP_SYS_NICE. It does nothing with one processor, where a blocked system call would stall the
// whole process.
func Relax(ctx context.Context) error {
	if runtime.GOMAXPROCS(0) == 1 {
		return nil
	}
	ids, err := threads()
	if err != nil {
		return err
	}
	// The kernel lists threads in order of creation, and the runtime starts its monitor first.
	if len(ids) < 2 || ids[0] != strconv.Itoa(os.Getpid()) {
		return errors.New("/proc does not list this process's threads")
	}
	monitor := ids[1]
	normal, err := os.ReadFile(slackFile(monitor))
	if err != nil {
		return err
	}
	if err := os.WriteFile(slackFile(monitor), []byte(slack), 0); err != nil {
		return err
	}
	go contain(ctx, monitor, normal)
	return nil
}

// contain resets the threads that the monitor starts: they inherit its slack, which would lengthen
// the scheduler's shortest sleeps to a millisecond.
func contain(ctx context.Context, monitor string, normal []byte) {
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	for checked := 0; ; {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		if count, _ := runtime.ThreadCreateProfile(nil); count != checked {
			checked = count
			resetOthers(monitor, normal)
		}
	}
}

// resetOthers ignores errors, because a thread can end at any time.
func resetOthers(monitor string, normal []byte) {
	ids, _ := threads()
	for _, id := range ids {
		if have, _ := os.ReadFile(slackFile(id)); id != monitor && !bytes.Equal(have, normal) {
			_ = os.WriteFile(slackFile(id), normal, 0)
		}
	}
}

// threads lists the process's thread ids, unsorted: ids wrap around.
func threads() ([]string, error) {
	dir, err := os.Open("/proc/self/task")
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	return dir.Readdirnames(0)
}

// slackFile is not below /proc/self/task, which lacks this file.
func slackFile(thread string) string { return "/proc/" + thread + "/timerslack_ns" }
