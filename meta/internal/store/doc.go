// Package store is the part of the master that outlasts a term of leadership: the replicated log
// (meta/wal) and the state machine behind it (meta/internal/state). Everything else in the master
// is soft state, rebuilt from a Store at the start of each term.
//
// # Invariants
//
//   - The state changes only by applying a committed log record.
//   - Nothing is logged that a replay would refuse to decode.
//   - While a follower loads the leader's snapshot, its state is hollow (state.Hollow). No term runs
//     then, and nothing can save that state.
//   - The limit on memory refuses commands before they are logged, never in Apply (memory.go).
//   - The Observer sees each change before any reader does.
//
// # Locks
//
// One read-write lock guards the state. Read and EachChunk hold it for reading during their
// callback; applying a record holds it for writing, including the call to the Observer. It comes
// before every other mutex in the master. Callbacks must not block and must not call the Store: a
// nested Read deadlocks with a waiting writer.
//
// # What blocks
//
// Propose waits for the log's sync on a majority. Submit waits only while the log's queue is full. Reads never
// wait for the disk.
package store
