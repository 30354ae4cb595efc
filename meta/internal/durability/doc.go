// Package durability looks after data that is committed but not yet synced (state/unsynced.go). It
// syncs such data before a rename or link is logged, logs it as synced once it has been idle, and
// removes from its file what a power cut has taken. A file that was being saved in place gets its old
// content back instead (rewrite.go). All its state is soft and lives for one term.
//
// # Invariants
//
//   - Data is logged as synced only after a good replica has synced it at an unchanged age. Every
//     other member that answers in time has done so too.
//   - A missing chunk is discarded only if no sync of it was ever acknowledged, and every holder is
//     connected, has reported, and has started after an unclean stop. Any other loss stays an alarm.
//   - A file is shortened or reverted only while no client has a lease on it.
//   - A rewrite is reverted only if data followed its truncation or its O_TRUNC was never closed,
//     and no sync of it was acknowledged.
//
// # Locks and blocking
//
// The mutexes are leaves. A chunk's lock is never held while leases are recalled, because their
// holders may need it to write back. InDoubt runs inside Store.Read. The methods that take a context
// wait for chunkservers and the log.
package durability
