// Package internal is the maintainers' guide to the client. It has no code.
//
// Package client holds the API and the wiring. All state lives in the packages below, each of which
// owns its locks and states its own invariants. This page has what spans several of them.
//
// # Packages
//
// client/README.md lists them. A package imports only packages in earlier rows.
//
// Each part is built from earlier ones and is never modified by the wiring afterwards. Where an
// earlier part must notify a later one, it declares an interface and takes it as an argument of its
// Run method: the session notifies the cache and the lock table, a recall makes the open files
// write back, and a rejected operation fails them.
//
// # Invariants
//
// Data:
//
//   - Every byte that a write accepted is buffered, or on every replica of its chain, or an error
//     is pending on every open file of its inode (L10).
//   - Writes to one chunk reach its chain in order, also after the chain was replaced.
//   - A commit names only data and chunks that whole chains have acknowledged.
//   - A sync never succeeds for data that a power loss of its whole chain may have taken (L9). A
//     committed chunk with unsynced writes is therefore always known to openfile or to unsynced.
//   - No frame goes to a reflinked chunk. When the client reflinks chunks, nothing is in flight to
//     them, and no location that it knew or had requested earlier leads to a write afterwards.
//   - The size of a file is the greater of the master's and the end of its dirty or uncommitted
//     data. Nothing is read beyond it.
//   - Prefetched and dirty data never exceed what Options.ReadBuffer and WriteBuffer allow. A pooled
//     buffer has one owner, which releases it (L12).
//
// Leases:
//
//   - Data is dirty only under an exclusive lease, and nothing is served without the master except
//     under a valid lease.
//   - A recall is answered only after the kernel's caches are invalidated and nothing is dirty.
//   - A local mutation produces exactly the attributes that the master will, and is sent in the
//     order in which the cache changed. No RPC is sent and no recall of an exclusive lease is
//     answered before the master has applied all earlier ones. Reserve and Reclaim do not wait.
//   - The master counts every open inode, or the client holds a lease on it and reports the open
//     when it returns the lease.
//
// File locks:
//
//   - An exclusive lock is released at the master only after the data written under it is
//     committed. After the master grants a lock, nothing cached earlier is used if the file changed.
//   - A file's locks are delegated only under an exclusive lease, and only while the master holds
//     none for anybody. They are handed over before that lease is downgraded or returned, and before
//     the master is asked about them. They do not change during a handover, or between a Hello and
//     its Welcome.
//
// Sessions:
//
//   - A mutation keeps its slot and sequence number through all retries, and is applied at most once.
//   - After an expiry, no call uses the next session until the pending work is reclaimed or
//     discarded. A modification takes effect only in the session in which it was checked.
//
// # Lock order
//
// A lock may be taken while those above it are held, never the other way round. The first group is
// held across RPCs. No mutex is held while waiting for a server or for the kernel.
//
//	a pin of a lease          nothing below is held while waiting for a lease
//	openfile Inode.writing    one write or truncation; of two inodes, the lower ID first
//	openfile Inode.committing one sync, commit, or change of size or time
//	filelock request          one per file; never together with the two above
//	atime Tracker.reporting   one Release RPC
//	unsynced Table.trimming   one trim
//
//	openfile Table.mu
//	openfile Inode.mu
//	session Manager.mu        also dirprefetch's planner and readahead.Predictor
//	metacache Cache.mu
//	leaves                    all other mutexes, such as those of writeback.Queue, filelock.Table,
//	                          chunkmap.Map, kernelcache.Tracker and unsynced.Table
//
// # Blocking
//
// A call that needs the master blocks while it is unreachable, for at most Options.IOTimeout, and
// ends with its context. A mutation that was already sent returns up to a second after that, because
// it may have been applied. Writes block while the write buffer is full, and reads until a replica
// replies.
//
// The loops that Client.start lists run until Close. Other goroutines exist only while they have
// work: one per stream with data to send, per piece or batch of files being prefetched, per next
// page of a long listing, and per recall.
//
// Errors are a *proto.Error or a proto.Kind, except for io.EOF.
package internal
