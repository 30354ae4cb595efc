package procfs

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
	text, gone := readStat(thread)
	switch a := parseActivity(text); {
	case gone:
		return Gone
	case a.state == 0, a.flags&pfKthread != 0:
		return Unseen
	case Threads{}.Dying(thread) == Yes:
		return Killed
	case a.flags&pfExiting != 0:
		return Exiting
	}
	return Living
}

const pfExiting, pfKthread = 0x4, 0x200000 // linux/sched.h
