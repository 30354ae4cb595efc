package procfs

import (
	system "github.com/prometheus/procfs"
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
	flags, err := flagsOf(thread)
	switch {
	case err != nil && unix.Kill(int(thread), 0) == unix.ESRCH:
		return Gone
	case err != nil, flags&pfKthread != 0:
		return Unseen
	case Threads{}.Dying(thread) == Yes:
		return Killed
	case flags&pfExiting != 0:
		return Exiting
	}
	return Living
}

const pfExiting, pfKthread = 0x4, 0x200000 // linux/sched.h

func flagsOf(thread uint32) (uint, error) {
	task, err := system.NewProc(int(thread))
	if err == nil {
		task, err = task.Thread(int(thread)) // the process's own file would add up all its threads
	}
	if err != nil {
		return 0, err
	}
	stat, err := task.Stat()
	return stat.Flags, err
}
