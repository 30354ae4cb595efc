package boottime

import (
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// precision is the largest error in the measured length of all suspends.
const precision = time.Millisecond

var (
	start  = time.Now()
	system = newTracker(suspendedSinceBoot)
)

// Now returns time.Now plus the time that the machine was suspended since the process started.
func Now() time.Time {
	now := time.Now()
	return now.Add(system.suspended(now.Round(0).Sub(start) - now.Sub(start)))
}

// SimulateSuspend advances Now as a suspend would, until undo is called. It affects the whole
// process, so only tests that do not run in parallel may use it.
func SimulateSuspend(d time.Duration) (undo func()) {
	last := system.last.Load()
	system.last.Store(&sample{last.wallAhead, last.suspended + d})
	return func() { system.last.Store(last) }
}

// tracker avoids a system call per reading. A suspend moves the wall clock ahead of the monotonic
// clock, so the kernel is asked only when the difference between those two has changed.
type tracker struct {
	measure func() time.Duration
	initial time.Duration
	last    atomic.Pointer[sample]
}

type sample struct{ wallAhead, suspended time.Duration }

func newTracker(measure func() time.Duration) *tracker {
	t := &tracker{measure: measure, initial: measure()}
	t.last.Store(&sample{})
	return t
}

// suspended returns the time spent suspended since t was created. It never decreases.
func (t *tracker) suspended(wallAhead time.Duration) time.Duration {
	for {
		last := t.last.Load()
		if (wallAhead - last.wallAhead).Abs() <= precision {
			return last.suspended
		}
		next := &sample{wallAhead, last.suspended}
		if total := t.measure() - t.initial; total > last.suspended+precision {
			next.suspended = total
		}
		if t.last.CompareAndSwap(last, next) {
			return next.suspended
		}
	}
}

func suspendedSinceBoot() time.Duration {
	for {
		before, boot := read(clockAwake), read(clockBoot)
		if read(clockAwake)-before < precision/2 { // not descheduled in between
			return boot - before
		}
	}
}

func read(clock int32) time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(clock, &ts); err != nil {
		panic("boottime: clock_gettime: " + err.Error()) // every supported kernel has both clocks
	}
	return time.Duration(ts.Nano())
}
