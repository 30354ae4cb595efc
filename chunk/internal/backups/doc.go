// Package backups keeps what must survive the loss of the masters' disks: backups of the metadata,
// and the sealed list of revocations. It interprets neither. A data directory gets the subdirectory
// "backups" when there is something to keep:
//
//	backups/distrifs-*.backup  package storedbackup
//	backups/incoming.tmp       the backup that is being received
//	backups/revocations        NodeSecurity.revocations, byte for byte
//
// # Invariants
//
//   - A backup gets its name only when it is complete and durable. The newest one is removed only
//     after that.
//   - Backups take at most a tenth of a disk, and a new one leaves free at least its own size.
//   - The newest backup from before a restore stays until the quarantine is purged, because the
//     operator may have restored an older one by mistake.
//   - Files with other names, or of another cluster, are never touched.
//   - An error here never takes a disk out of service.
//
// # Locks
//
// A shelf's lock is held across I/O on its disk. Keeper.mu is a leaf.
//
// # What blocks
//
// Newest, Revocations and SetRevocations do not block. The rest waits for a disk, unless it hangs.
package backups
