package procfs

import (
	"bytes"
	"fmt"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// Fate is how near a thread is to its end.
type Fate int

// The fates, in order.
const (
	Unseen  Fate = iota // /proc does not show it, or it is the kernel's
	Living              // it may have signals to handle
	Killed              // a fatal signal is pending, which it may be until the thread is gone
	Exiting             // for another reason; it takes no signal any more
	Gone
)

// FateOf looks a thread up.
func FateOf(thread uint32) Fate {
	if thread == 0 || checkProc() != nil {
		return Unseen
	}
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/stat", thread))
	switch {
	case err != nil && unix.Kill(int(thread), 0) == unix.ESRCH:
		return Gone
	case err != nil, flagsOf(stat)&pfKthread != 0:
		return Unseen
	case Threads{}.Dying(thread) == Yes:
		return Killed
	case flagsOf(stat)&pfExiting != 0:
		return Exiting
	}
	return Living
}

const pfExiting, pfKthread = 0x4, 0x200000 // linux/sched.h

// flagsOf reads the format of proc_pid_stat(5).
func flagsOf(stat []byte) uint64 {
	const flags = 6 // counted from after the command
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if len(fields) <= flags {
		return 0
	}
	bits, _ := strconv.ParseUint(string(fields[flags]), 10, 64)
	return bits
}
