// Package coherence keeps the clients' caches consistent. It owns the lease table (meta/leases)
// and the file lock table (meta/locks) of one term, and admits each request only after the
// conflicting leases of other sessions have been released.
//
// It also decides which directories are contended (contention.go) and which bytes concurrent writers
// get (ranges.go), remembers the ranges that commits have modified (journal.go), and tells writers
// when other mounts need a file's size (sizes.go).
//
// Leases and locks are not logged. At the start of a term, sessions restate their exclusive leases,
// range leases and locks; until a session has, requests that conflict with its logged footprint wait
// (absent.go).
//
// # Invariants
//
//   - A read waits until no other session holds an exclusive lease on an inode that it covers. A
//     write waits until no other session holds any lease on one, and keeps its claim from before
//     it is logged until its reply is built. Access times and chains change without recalls.
//   - Partial leases are the exceptions: a change of a contended directory's entries spares search
//     leases, and the holder of a range lease locates, assigns and commits without waiting.
//   - A reply and its grants describe the same state: both are made inside one store.Read.
//   - A request fails only after the holders of exclusive leases have written back, because their
//     pending operations may make it succeed.
//   - No lease is granted on a file under construction, and nothing is written to one, until its
//     length is recovered.
//   - A file that an expired session may reclaim is overwritten under a lease only after its change
//     counter was raised (announce.go).
//   - A file that was offered to a disk cache is overwritten only after its change counter was raised
//     or the cache epoch replaced (offers.go).
//   - A reflink's source is opened for writing only after a recall and a higher change counter have
//     invalidated its chunk locations (reflinks.go).
//   - A session that others wait for expires one lease time after its last answered keepalive
//     (L8). If it keeps sending keepalives but ignores a recall, they are no longer answered.
//   - A mount's new worker writes its mapped pages back before others change its files (writingback.go).
//   - An inode in a snapshot gets only shared leases, and no client's write is admitted (snapshots.go).
//   - A request that waits for a file lock or for an absent session holds no claim.
//   - A session's logged footprint covers every lease, open and lock that its client knows of
//     (footprints.go).
//
// # Locks
//
// In order: the store's lock, a footprint's mutex, Locks.mu, Leases.mu, offers.mu, then those of
// packages session and chain. A footprint's logging token comes before them all. A claim is waited for with the
// request's slot held, never with a chunk lock: length recovery takes one while the claim is held.
//
// # What blocks
//
// The Admit methods, Acquire, Revoke, Locks.Set and Locks.Test wait for recalls, for absent
// sessions and for length recovery, and Acquire also for the log and for chunkservers. They return
// when their context, session or term ends. DowngradeIfMustAsk waits for a recall until its context or term ends.
// PushSize waits for other mounts and absent sessions. Footprints.Cover and Footprints.OpenSession may wait for the log.
package coherence
