// Package boottime is the clock of lease holders. Go's monotonic clock stops while the machine is
// suspended, so a holder that used it would wake up believing in a lease that ran out long ago.
// This clock advances with CLOCK_BOOTTIME instead (on macOS, CLOCK_MONOTONIC_RAW).
//
// Readings are comparable with each other only. Timers still stop during a suspend: code that must
// act on a deadline has to poll. Under testing/synctest the clock follows the bubble's time.
//
// The package takes no locks.
package boottime
