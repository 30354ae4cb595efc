// Package aging measures the ages by which the leader deletes: those of trash entries, scheduled
// snapshots, tombstones and the last restore. It also notices steps of the wall clock.
//
// An age is service time (state.Ages), which each leader advances by its monotonic clock. It never
// exceeds the real age, whatever any wall clock says. Time without a leader does not count, because
// a master cannot tell it from a step of the clock.
//
// The ages are logged at intervals that double from a second to a minute. So the end of a term loses
// at most a minute, and about half of a short term. Nothing is logged while nothing ages, and a full
// log disk does not stop the ages.
//
// Clock.mu is a leaf.
package aging
