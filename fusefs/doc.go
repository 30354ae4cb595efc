// Package fusefs mounts a cluster. It translates the kernel's FUSE requests to calls of package
// client.
//
// This package has the handlers, the open handles and the options. Under internal/ are:
//
//   - transport: /dev/fuse, the reader pool and notifications;
//   - coherence: what the kernel caches, and the order of replies and invalidations;
//   - probe: the faults of the kernel that INIT does not reveal;
//   - sentinel: the hidden inode through which syncfs reaches the mount (see also sync.go);
//   - authz: the credentials that the master gets for a caller;
//   - observe and limit: what 'distrifs top' and 'trace' show, and the limits on calls;
//   - procfs, mountpoint and backend: /proc, mount(2), and the interface to the client.
//
// # Terms
//
//   - node: the kernel's name for an inode. It is the InodeID, except that the root is 1.
//     A directory that another mount has moved can have further ones, its aliases.
//   - handle: an open file or directory. Its number is never reused.
//   - call: one request in progress (call.go).
//   - cookie: a directory offset: 0 is the start, 1 follows ".", and 2 follows "..".
//
// # Invariants
//
//   - No reply is made up: what the client cannot tell is an error (L11).
//   - Every reply with attributes, an entry or data goes through the coherence.Tracker.
//   - A handler runs in the goroutine that read its request. A call's Done and Hint start another
//     reader, because their caller is about to block.
//   - Only a fatal signal cancels a request, so no program sees EINTR from a call that may have
//     taken effect. Any signal ends the wait for a lock. stalls.go ends the requests that get none.
//   - The handler of a close, sync or unlock may outlive its request. RELEASE waits for it, and so does
//     the next lock of the same owner (releasing.go).
//   - The kernel's write-back cache stays off: with it the kernel would own sizes and times.
//   - Locks are the master's unless Options.LocalLocks is set. The kernel grants flock on a directory
//     by itself, so its holders' requests wait for the master's lock instead (dirlocks.go).
//   - Under a keeper, a successor can continue from the store whenever this process is killed, and
//     keeps its locks and reports what was lost (succession.go, marks.go).
//   - What handles hold is bounded by the mount's memory. What can be fetched again is dropped
//     (dirpages.go), and of the rest each user gets a share (shares.go).
//   - A call that is relayed for a user gets its identity from the kernel alone (relay.go).
//   - SQLite never trusts a wal-index that may have lost stores (walindex.go).
//
// # Locks
//
// marks.mu comes before marker.mu and the client's mutexes.
// dirLocks.polling comes before dirLock.mu, and that before dirLocks.mu and those of package procfs.
// The others are leaves.
// Two are held during calls to the client that block: dirHandle.mu, so that one request at
// a time reads a directory handle, and walIndex.mu, which no READ or WRITE takes.
// Every handler may block for the client's I/O timeout, which on a hard mount has no end.
package fusefs
