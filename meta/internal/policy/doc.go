// Package policy sets storage policies, applies them to trees, and measures how much data meets
// them. It changes only the policies of inodes; package repair then converts the data. A Service
// lives for one term of leadership.
//
// # Invariants
//
//   - A policy that the cluster cannot place is refused.
//   - Clients choose reserved inodes, and so first chunks, by a directory's cached policy. No such
//     cache outlives the request or job that changed the policy.
//   - A job's progress is the policies of the inodes themselves. A new leader walks the tree again
//     and skips what is done.
//   - A job changes only what its user could chmod and reach.
//
// # Locks and blocking
//
// Walks hold the store's read lock for a bounded batch at a time. Set waits for recalls and for
// the log, and briefly for jobs.
package policy
