// Package session keeps the client's session with the master and sends calls in it.
//
// A session ends at the master, not when its stream breaks. The Manager keeps a stream open and
// sends keepalives. After a break or a master restart it resumes the session with a Hello that
// lists the open inodes, exclusive leases and locks. It starts a new session only after the master
// has reported the old one expired.
//
// Everything goes through Config.Conn. To support several masters, supply a connection that routes
// to the leader: to this package a change of leader is a broken stream and a new epoch.
//
// # Invariants
//
//   - A mutation keeps its slot and sequence number through all retries, so the master applies it
//     at most once. It moves to the next session only if no attempt can have been applied.
//   - One user's mutations never hold all slots.
//   - Call and Mutate drain Config.Queue first, so no reply lacks an earlier local operation. Read,
//     locks and opens without O_TRUNC wait only for the operations on their inode.
//   - The master counts every open inode, or the client holds a lease on it. The master learns of a
//     delegated open no later than it gets that lease back.
//   - The master counts every open for writing. It may be one that was kept from an earlier close.
//   - A Hello sets the master's open counts. If a call changes them while a Hello is in flight,
//     another Hello follows.
//   - After an expiry no call uses the next session until Recovered has been called. A context from
//     Session.Bind lets a mutation take effect only in that session.
//
// # Locks
//
// Manager.mu is taken before the locks of the Handler's parts, because a delegated open and a Hello
// each need the session and the leases in one state. Their methods must not call the Manager,
// except for SendReturned, which takes no lock. Manager.mu is never held across I/O.
//
// # Blocking
//
// Call and Mutate block while the master is unreachable, for at most Config.Timeout. A mutation
// that was already sent outlives its context by up to InterruptGrace, because it may have been
// applied. Reclaim has no time limit.
package session
