// Package backup writes, verifies and restores copies of the master's metadata. A backup holds no
// file data: after a restore, package reconcile matches it to what the chunkservers have.
//
// # Invariants
//
//   - A backup gets its name only after it was synced, read back and verified.
//   - Save replaces nothing but a backup of the same cluster. A Schedule deletes nothing but its own
//     temporary files, and backups that have its names and cluster and pass verification.
//   - Restore never changes its source, and changes its target atomically. Of several sources it
//     takes the intact one with the latest epoch and log record, whatever the clocks said.
//   - A restored state has no sessions, orphans or uncommitted chunks. In the history that was given
//     up, those may have become other files.
//
// # Locks
//
// Schedule.mu is a leaf.
//
// # What blocks
//
// Everything except Schedule.Status waits for the disk. Only Restore holds a whole state in memory.
package backup
