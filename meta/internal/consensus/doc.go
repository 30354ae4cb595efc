// Package consensus decides what a group of masters logs and which of them may answer. It wraps
// etcd's Raft library and adds the leader lease, handovers and the members' reports on themselves.
//
// A Node has no goroutine, disk or socket. Its owner (meta/wal) ticks it, writes what TakeWrite
// returns and applies what TakeCommitted returns. The transport (meta/internal/peer) drains its
// Links and passes it what other members send.
//
// # Invariants
//
//   - A record is committed once a majority of the voters has synced it, and is applied only after
//     this member has synced it too.
//   - A Leadership begins after all records of earlier terms are applied and all earlier leases
//     have run out. It belongs to one Raft term and never resumes once it has ended.
//   - A proposal enters the log only during the Leadership that it names.
//   - Leadership.Confirm succeeds only if no later Leadership had begun when it was called. This
//     needs clocks whose rates differ by less than a fifth. It does not rely on election timers.
//   - No applied record is overwritten, even if a member has forgotten records or votes: a member
//     refuses a leader that lacks one (rollback.go).
//   - The membership changes by one member at a time, and member ids are never reused.
//   - An election gets the time that the voters' disks need, and more after each failure.
//   - After repeated pauses the members wait longer for a silent one, but never for one that has
//     closed its connection (flapping.go). Their timeouts need not agree.
//   - A leader hands over only to a member that a majority of working voters can elect.
//   - Memory is bounded: a member that needs more log than is retained gets a snapshot.
//
// # Locks and blocking
//
// Node.mu is a leaf. Only Leadership.Confirm and Link.Next block.
package consensus
