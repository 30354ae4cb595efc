// Package commit decides what a client tells the master about the data that it wrote to a file.
//
// Data becomes part of a file when the master commits the new size, chunks and modification time.
// Decide is a pure function from a file's dirty state and the reason for the commit to a plan. Its
// rules keep these invariants:
//
//   - The size and new chunks are committed only after whole chains have acknowledged the data, so
//     no reader finds a file that is longer than what was written. The size and the time come with
//     the last batch of chunks.
//   - A commit names only chunks that have acknowledged a write or a reservation.
//   - After a sync, the master has the size, or will recover it from the replicas.
//
// Two rules save a sync the wait for the master's log.
//
// A write within a committed chunk changes only the modification time and st_blocks. Those are
// committed early, so that they and the data reach stable storage in parallel. If the write fails
// or the client dies, the file has a later time and either the old or the new data, which a failed
// write may always leave.
//
// A file that is appended to and synced repeatedly, such as a log, is marked as under construction.
// Until the next commit, the master then recovers the size from the replicas of the last chunk if
// the client's lease ends. That requires replicas that end where the file does: the chunk was fresh
// when this client began to write to it, under the lease that it still holds, and nothing was
// truncated, discarded or zeroed beyond the end since. The lease must also still be valid once the
// data is on stable storage, because the master asks the replicas when it ends.
//
// The close of a new file uses the same mark to announce its first chunk while the data is in flight.
// It then waits for the chain and the master at the same time, and not for the commit that follows.
//
// The package has no state and never blocks.
package commit
