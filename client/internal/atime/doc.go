// Package atime collects access times until they are reported to the master.
//
// A read is recorded here and appears in this client's attributes at once. No read waits for the
// master, so a client crash loses the times that were not reported yet.
//
// # Invariants
//
//   - A read stays recorded until the report after the one that carried it, because attributes
//     requested before that report may still arrive without it.
//   - No report carries a read from before an access time was set explicitly (Forget).
//   - The number of recorded inodes is bounded; reads of further inodes are dropped.
//
// # Locks and blocking
//
// Tracker.reporting is held across the RPC of a report; Report and Forget wait for it. Tracker.mu
// is a leaf.
package atime
