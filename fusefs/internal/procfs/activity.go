package procfs

import (
	"bytes"
	"fmt"
	"strconv"

	"golang.org/x/sys/unix"
)

// Activity is a sample of a thread's scheduler state.
type Activity struct {
	state        byte   // 0: unknown
	onPage       Answer // of a blocked thread
	flags        uint64
	user, system uint64 // processor time in ticks of 10 ms
}

// Samples without processor time, for models of the kernel.
var (
	Idle    = Activity{state: 'S'}
	Running = Activity{state: 'R'} // or waiting for a processor
	Blocked = Activity{state: 'D', onPage: No}
	OnPage  = Activity{state: 'D', onPage: Yes}
	Asleep  = Activity{state: 'D'} // and /proc does not say for what
)

// Idle tells whether the thread is gone, stopped or in an interruptible sleep. It is then not applying
// a reply.
func (a Activity) Idle() Answer { return answer(a.state != 0, a.state != 'R' && a.state != 'D') }

// Blocked tells whether the thread is in an uninterruptible sleep, as for a lock.
func (a Activity) Blocked() Answer { return answer(a.state != 0, a.state == 'D') }

// WaitsForPage tells whether the thread is blocked on a page lock.
func (a Activity) WaitsForPage() Answer {
	if blocked := a.Blocked(); blocked != Yes {
		return blocked
	}
	return a.onPage
}

// ProgressedSince tells whether a thread that was runnable has since run until it slept, or for
// far more processor time than applying a reply takes.
func (a Activity) ProgressedSince(first Activity) Answer {
	if first.Idle() == Yes || a.Idle() == Yes || a.Blocked() == Yes {
		return Yes
	}
	return answer(first.state != 0 && a.state != 0, a.user >= first.user+2 || a.system >= first.system+20)
}

// readStat returns a thread's own file. That of its process would add up all threads.
func readStat(thread uint32) (text []byte, gone bool) {
	text = read(thread, fmt.Sprintf("task/%d/stat", thread))
	return text, len(text) == 0 && checkProc() == nil && unix.Kill(int(thread), 0) == unix.ESRCH
}

func readActivity(thread uint32) Activity {
	text, gone := readStat(thread)
	if gone {
		return Idle
	}
	a := parseActivity(text)
	if a.Blocked() == Yes {
		a.onPage = isPageWait(read(thread, "wchan"))
	}
	return a
}

// notifierIn takes the thread's system call, which was read before the sample, and is empty if unknown.
func notifierIn(call []byte, a Activity) Activity {
	number, _ := programsCall(call)
	if a.Blocked() == Yes && len(call) > 0 && number != unix.SYS_WRITE && number != unix.SYS_WRITEV {
		return Running
	}
	return a
}

// isPageWait takes the name of the function that sleeps. That is 0 if the thread has woken up or may
// not be traced, and empty on a kernel without symbols.
func isPageWait(where []byte) Answer {
	return answer(len(where) > 0 && string(where) != "0", bytes.Contains(where, []byte("folio")) || bytes.Contains(where, []byte("page")))
}

// parseActivity reads the format of proc_pid_stat(5).
func parseActivity(text []byte) (a Activity) {
	const state, flags, utime, stime = 0, 6, 11, 12 // counted from after the command, which may contain anything
	fields := bytes.Fields(text[bytes.LastIndexByte(text, ')')+1:])
	if len(fields) <= stime {
		return a
	}
	a.state = fields[state][0]
	a.flags, _ = strconv.ParseUint(string(fields[flags]), 10, 64)
	a.user, _ = strconv.ParseUint(string(fields[utime]), 10, 64)
	a.system, _ = strconv.ParseUint(string(fields[stime]), 10, 64)
	return a
}
