// Package space says what takes the cluster's space. A survey of a frozen state counts each byte
// once, as part of files, snapshots, the trash or deletions, and a Reporter shares that survey
// between its callers.
//
// # Invariants
//
//   - At most one survey runs, and surveys take at most a fifth of the time, whatever the callers do.
//   - A report has only volumes at or below the caller's directory, and disks only for the cluster.
//
// # Locks and blocking
//
// The Reporter's mutex is a leaf. A survey holds no lock. Report waits for one for a bounded time.
package space
