// Package writeback queues the metadata operations that the client completes locally under exclusive
// leases, and streams them to the master.
//
// The master acknowledges an operation twice: when it has received it, so that it survives this
// client, and when it is durable and applied. It replies at once only if a message asks for that.
//
// # Invariants
//
//   - Operations reach the master in the order of Append. The cache appends under its own lock, so
//     this is the order in which the cache changed.
//   - An operation stays queued until it is durable, and is sent again to a restarted master.
//   - An operation leaves the queue early only if the master rejects it or one that it depends on,
//     or if the session expires. No wait ends before the affected files and directories are set to
//     report the loss (L10).
//   - HasRoom bounds the queue.
//   - In a mount, an operation is in the journal from Append until it is durable or reported as lost,
//     so the successor of a crashed process can recover it.
//
// # Locks
//
// Queue.mu is a leaf, taken under the session's and the cache's locks. It is released while sending.
//
// # Blocking
//
// Append never blocks. Expedite and Created may block on the stream's flow control. Drain, its
// variants and AwaitReplay wait as long as their context; the other waits end after the I/O timeout.
package writeback
