package boottime

import "golang.org/x/sys/unix"

// The two clocks tick at the same rate and differ only by the time spent asleep. CLOCK_MONOTONIC
// also counts sleep, but it is subject to frequency adjustments and would drift against clockAwake.
const (
	clockAwake = unix.CLOCK_UPTIME_RAW    // mach_absolute_time, Go's monotonic clock
	clockBoot  = unix.CLOCK_MONOTONIC_RAW // mach_continuous_time
)
