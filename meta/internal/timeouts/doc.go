// Package timeouts keeps the lease time, session timeout and dead-after time in the log. They are
// flags of one master, but its peers go on relying on them when another master has taken over.
//
// # Invariants
//
//   - Each logged value is at least what any peer may be relying on. It is raised before a term
//     serves, and lowered only when the term has outlasted the old value.
//   - The logged lease time becomes 0 only when no session can hold a lease.
//   - Nothing is logged while the values stay the same.
//
// # Locks and blocking
//
// Begin, Sync and Run wait for the log. A semaphore, which comes before the store's lock, admits
// one Sync at a time.
package timeouts
