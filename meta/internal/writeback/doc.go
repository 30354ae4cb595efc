// Package writeback receives metadata write-back: operations that a client has already completed
// locally under exclusive leases, and streams to the master in order.
//
// Operations are logged as they arrive, many per sync. The client learns when each is received and
// when it is durable, and keeps it until then. The only check before the log is that the session
// holds exclusive leases on everything the operation touches, so no other client's change can make
// it fail.
//
// # Invariants
//
//   - A failed operation leaves a gap in the sequence, and the state applies nothing after a gap
//     (state.StreamSlot). What remains of a client that dies or errs is a prefix of its work (G2).
//   - A rename or link is logged only after the file's data is durable (hold.go). It fails only if the
//     data is lost, however long its chunkservers take.
//   - One stream per session may submit. Its successor starts after all it submitted is applied.
//   - Submitted operations are applied before the session's leases are freed (Drain), and before
//     the next term begins (Close).
//   - While the log's disk is full, nothing more is reported as received until it is durable.
//   - No operation is refused for the masters' memory. The client is told to stop queuing instead, as
//     for a full disk.
//   - A failure is reported only after everything before it is durable.
//
// # Locks
//
// stream.sending is held while sending, and comes before stream.mu. Service.mu, queue.mu and
// stream.mu are leaves; the log's applier takes the last two.
//
// # What blocks
//
// Serve lasts as long as its stream, session and term. Drain and Close wait for the log and for
// chunkservers. Only after a client's goodbye is the latter wait unbounded.
package writeback
