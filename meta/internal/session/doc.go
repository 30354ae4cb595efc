// Package session tracks the client sessions of one term: their liveness, their request slots and
// the inodes they have open.
//
// That a session exists, the reply in each of its slots, and its tombstone after an expiry are in
// the log. Everything else is soft state. A session that is in the log when a term begins is absent
// until its client resumes it and restates its opens. The grace period lasts while any session is
// absent. What an absent session may hold is known from its logged footprint (absent.go).
//
// # Invariants
//
//   - A request runs at most once: its slot is held while it runs, and the log keeps its reply.
//     Opens and releases, which are not logged, are counted once per slot and sequence.
//   - A session ends in two steps. Remove refuses its further calls; Finish follows when the end
//     is logged. An absent session prolongs the grace period until Finish.
//   - Whether an inode can be reclaimed depends only on the inode and the session's own tombstone,
//     both as logged.
//   - An orphan that Doom has returned cannot be opened.
//   - Only a session's newest stream may report delegated opens or receive recalls.
//   - A pushed size is sent on each stream of a session until it is answered (sizes.go).
//   - Silence is measured on a Clock that stands still while the master is paused. That of an
//     absent session adds up over terms.
//
// # Locks
//
// A slot is held across proposals and waits for leases. The mutexes are short, may be taken inside
// store.Read or an observer, and are never held while calling the store. Table.mu comes before
// Feed.mu and Clock.mu. Tombstones.mu is held during the callback of Prune. The rest are leaves.
//
// # What blocks
//
// Call.TakeSlot waits for an earlier copy of the request. Table.Open, LogSilence, ClearSilence,
// Tombstones.LogExpiry and Tombstones.Prune wait for the log.
package session
