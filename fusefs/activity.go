package fusefs

import (
	"bytes"
	"fmt"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// threadActivity is a thread's scheduler state. The zero value proves no progress.
type threadActivity struct {
	idle         bool // gone, stopped or in an interruptible sleep
	blocked      bool // in an uninterruptible sleep
	waitsForPage bool // blocked, possibly on a page lock
	running      bool // or waiting for a processor

	user, system uint64 // processor time in ticks of 10 ms
}

// progressedSince tells whether a thread that was runnable has since run until it slept, or for
// far more processor time than applying a reply takes.
func (a threadActivity) progressedSince(first threadActivity) bool {
	return first.idle || a.idle || a.blocked ||
		(first.running || first.blocked) && (a.user >= first.user+2 || a.system >= first.system+20)
}

// threadsVisible tells whether /proc shows all threads by the numbers that requests carry.
func threadsVisible() bool {
	_, err := os.ReadFile("/proc/1/stat") // fails under hidepid
	return err == nil && checkProc() == nil
}

func readThreadActivity(thread uint32) threadActivity {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/stat", thread))
	if err != nil {
		return threadActivity{idle: unix.Kill(int(thread), 0) == unix.ESRCH}
	}
	a := parseThreadActivity(text)
	if a.blocked { // the name of the function that sleeps, or 0 if the thread has woken up since
		where, _ := os.ReadFile(fmt.Sprintf("/proc/%d/wchan", thread))
		a.waitsForPage = string(where) == "0" || bytes.Contains(where, []byte("folio")) || bytes.Contains(where, []byte("page"))
	}
	return a
}

// parseThreadActivity reads the format of proc_pid_stat(5).
func parseThreadActivity(text []byte) (a threadActivity) {
	const state, utime, stime = 0, 11, 12 // counted from after the command, which may contain anything
	fields := bytes.Fields(text[bytes.LastIndexByte(text, ')')+1:])
	if len(fields) <= stime {
		return a
	}
	a.running, a.blocked = fields[state][0] == 'R', fields[state][0] == 'D'
	a.idle = !a.running && !a.blocked
	a.user, _ = strconv.ParseUint(string(fields[utime]), 10, 64)
	a.system, _ = strconv.ParseUint(string(fields[stime]), 10, 64)
	return a
}
