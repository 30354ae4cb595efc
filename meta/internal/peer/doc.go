// Package peer carries Raft messages and snapshots between masters over gRPC.
//
// Each member keeps one stream to every other, and opens a second for a snapshot so that heartbeats
// do not wait behind it. Messages may be lost when a stream breaks; Raft repeats them.
//
// # Invariants
//
//   - A message is accepted only from the same cluster and group, and only by the member that it is
//     addressed to. A master that has taken over a former member's address is not that member.
//   - A snapshot that makes no progress is given up, which releases the memory that it pins.
//
// There are no locks. Run and the handlers return when the context given to New ends.
package peer
