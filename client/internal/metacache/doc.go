// Package metacache holds the client's leases and the metadata that they make cacheable:
// attributes, directory entries (negative ones too), listings, symlink targets and extended
// attributes. Under an exclusive lease it also applies mutations locally and queues them for
// write-back, and it decides whether a file's locks are delegated to this client.
//
// Leases arrive with the master's replies or are acquired, stay valid while the master answers
// keepalives, and end when they are recalled or evicted, or with the session.
//
// Where clients share an inode, the master grants partial leases, which are kept apart from the
// others: search leases on contended directories (search.go) and range leases on files that have
// several writers (rangelease.go). To all other code, such an inode has no lease.
//
// # Invariants
//
//   - Nothing is served from the cache except under a valid lease.
//   - A reply may be overtaken by a recall, by a mutation of this client or by a newer reply. Its
//     contents are cached only if the lease was granted with that reply, no later recall of the
//     inode has been seen, the request began after the client's last mutation of the inode, and
//     nothing with a higher change counter is cached.
//   - An entry is not served while a request that changes it is in flight.
//   - A local mutation produces exactly the attributes that the master will. Its checks, the cache
//     update and the append to the queue are one critical section, so the queue has the order in
//     which the cache changed. Whatever is in doubt is left to the master.
//   - A recall is answered only after the kernel's caches are invalidated, pins are released, dirty
//     data and queued operations are durable, and delegated locks are handed over.
//   - An open for writing is kept only under an exclusive lease on a file that no other client has open.
//   - A spent lease covers nothing, and ends only after the operation that spent it is durable.
//   - Locks are delegated only under an exclusive lease, and do not change while they are being
//     handed over or between a Hello and its Welcome.
//   - The leases, the cached entries and the recall log are bounded.
//
// # Locking and blocking
//
// One mutex guards everything. Callers may hold the session's lock or an open file's lock. The
// mutex is taken before those of the Queue, the Locks and the kernel tracker, and is released
// around every call that may block. Methods that take a context wait for the master or for a
// recall; AwaitInvalidation, ChangingEntries and MovingEntry wait for the kernel. Recalls run in the
// background.
package metacache
