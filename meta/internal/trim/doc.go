// Package trim frees the tails of chunks: what their replicas or shards store beyond the end of
// every file, snapshot and trash entry that has the chunk. Truncations leave them, and so do the
// deletion of the last snapshot or reflink that was longer, the clone of such a chunk, and writers
// that die before they commit. A Trimmer lives for one term of leadership and has only soft state.
//
// The log does not know how long a replica is. So a pass over the chunk table asks the chunkservers
// which of theirs are longer than needed. One runs at the start of a term, after any change that may
// leave a tail, again while one could not be freed, and every few hours.
//
// # Invariants
//
// A byte beyond the end of a file may be acknowledged and await its commit. So a chunk is cut only
// if all this holds after its writers have been fenced (chain.Manager.Trim):
//
//   - The leases on its files have been revoked, so their holders have committed.
//   - No session has one of them open for writing, since it may write without a lease.
//   - No absent or expired session can come back with uncommitted data for one of them.
//   - None is under construction, and no clone of the chunk is in the making.
//   - No place needs more than when the pass began, and no file has been added.
//
// A restored or stale master has old sizes. So nothing is cut before the master's directory is
// confirmed, and after a restore the files that have not been modified since are spared for a while.
// Replicas that differ are left for the operator.
//
// # Locks and blocking
//
// The claim on a file's leases comes before the chunk's lock. Only one claim is held at a time: a
// chunk with several files is reflinked, and never written again. Run blocks until its context ends.
package trim
