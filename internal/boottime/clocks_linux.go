package boottime

import "golang.org/x/sys/unix"

const (
	clockAwake = unix.CLOCK_MONOTONIC // Go's monotonic clock
	clockBoot  = unix.CLOCK_BOOTTIME
)
