// Package fusefs mounts a cluster. It translates the kernel's FUSE requests to calls of package
// client and keeps the kernel's caches coherent.
//
// Package client decides what may be cached and for how long. This package decides what depends on
// the kernel: how invalidations are ordered against replies, which descriptors bypass the page
// cache, which directory entries are listed with attributes, which bytes of a mapped page are
// written back, and which privileges a caller has. docs/CACHING.md describes the design.
//
// # Words
//
//   - node: what the kernel calls an inode; its number is the InodeID, except
//     that the root of the mount is always 1.
//   - handle: an open file or directory, named by a number that is never used again.
//   - call: one request under way; see call.go.
//   - cookie: the offset of a directory entry: 0 the start, 1 behind ".", 2 behind
//     "..", from 3 the entry's own.
//
// # Invariants
//
//   - An answer is never made up: what the client cannot tell is an error (L11).
//   - The bytes of a WRITE belong to the reader (reader.go) and are not touched after the handler
//     has returned; those of a READ are written straight into its answer.
//   - A handler runs in the goroutine that has read the request, and who is about to wait for
//     somebody says so, by asking the call for Done or Hint: somebody else looks for requests then (device.go).
//   - A request is broken off only when its process is being killed (call.go), so
//     no program sees EINTR from a call that may have been carried out. The wait for
//     a lock alone ends at any signal.
//   - The master checks each caller again, with the privileges that its capabilities give it over
//     an inode's present owner (authorize.go).
//   - The kernel's WRITEBACK_CACHE stays off: with it the kernel, which never hears
//     of other mounts, would own sizes and times.
//   - An open sees what was closed before it on any mount: the kernel is made to ask for attributes after it, if it
//     may know others than those the open found (refresh).
//   - What a change made old the kernel asks for again, also if an answer from before it comes late (outdate).
//   - Under leases the kernel keeps attributes, pages and names while the client says so.
//     No reply in flight undoes an invalidation, however late it is applied (replies.go), and a
//     recall ends only when the pages read under the lease are gone (revoke.go).
//   - The kernel's size grows only after the zero-padded last page is dropped (filesize.go).
//   - A buffered write waits for the visible threads that would zero its page for a new size, or fails (cuts.go).
//   - A READ that ends below the kernel's size fails, unless its count is known to lower that size.
//     After a reply has reported the smaller size, it fails only on a sign that the kernel ignored that (shortread.go).
//   - A mapped page that outlived its lease is merged, not written back whole (basepages.go).
//   - A directory that another mount has moved the kernel finds at its new place, whatever it renames meanwhile, unless
//     somebody uses it (moved.go).
//   - A READ gives what the WRITEs sent before it brought, or leaves no page behind (writing.go).
//   - A WRITE of a handle that bypasses the page cache leaves no page with older bytes behind, and none
//     undoes it, as long as no more than maxDropping wait for that at once (bypass.go).
//   - Notifications to the kernel that may wait, for a page or a directory's lock, are sent
//     by the notifier's goroutines and the client's, which hold no lock; and before the answer to a request for a
//     lock (locks.go), or to a WRITE that a READ may have overtaken (writing.go, bypass.go),
//     or with a larger size (filesize.go), when nothing is held either.
//     Where a lookup waits for one, which holds a directory's lock, it does not for long (moved.go).
//   - Locks are the master's, unless the mount was told to leave them to the kernel;
//     flock on a directory always is the kernel's, which passes it to no filesystem.
//   - Which reads update access times, the kernel's flags of the mount say (flags.go),
//     which a remount changes; the client keeps the times.
//   - A lock is answered after the kernel has dropped what it cached of the file, if
//     that has changed.
//
// # Locks
//
// handleTable.mu, dirHandle.mu, lockOwners.mu, call.mu, notifier.mu, releasing.mu,
// nodeTable.mu, basePages.mu, pendingReplies.mu, device.mu,
// writing.mu, bypasses.mu and threadCache.mu are leaves:
// none is held while another is taken. Only dirHandle.mu is held during a call to
// the client, so that a directory handle is read by one request at a time; and
// pendingReplies.mu and .listings during calls that do not wait. listings comes before the leaves.
//
// Every handler may block as long as the client does: up to its I/O time-out.
package fusefs
