// Package coherence keeps the kernel's attributes, directory entries and pages coherent with the
// client's leases. docs/CACHING.md describes the design.
//
// Package client decides what may be cached. The kernel applies a reply when the calling thread
// next runs, which may be any time later. This package orders those replies against invalidations.
//
// # Invariants
//
//   - A file that is being written keeps the page cache only if it has whole pages (handles.go). No other
//     rule relies on that.
//   - No reply in flight undoes an invalidation, however late it is applied (replies.go).
//   - No path walk that begins after a recall uses an entry from before it (expiry.go).
//   - No path walk misses a change of this mount that another client has seen (ownchanges.go).
//   - A READ waits for its lease while the session recovers (pages.go).
//   - A recall ends only when the pages read under the lease are gone (revoke.go).
//   - The kernel's size grows only after its tail is dropped, and no thread uses that (tails.go, users.go).
//     A file has one such growth at a time (filesize.go).
//   - The reply to a SETATTR or LINK changes an open file's size only by a truncation (certain.go).
//   - Only a thread that the mount can wait for applies a new size (proxy.go).
//   - A size that another client pushes reaches the kernel before the answer (pushedsize.go).
//   - No other client appends between the WRITEs of an append (appends.go).
//   - Every offset that the kernel may have chosen for an append is known (appendoffsets.go).
//   - The kernel keeps an old mtime only within one lease, and no program sees it (mtime.go).
//   - A buffered write waits for the threads that would zero its page, or is refused (cuts.go).
//   - In a shared file with a partial page, read(2) and buffered writes take turns (turns.go).
//   - In any file with one, so do read(2) and extending direct writes. Only a mapping gets a page whose padding
//     the kernel's size may cover (exposure.go).
//   - A READ that ends below the kernel's size is repeated until its count lowers that (shortread.go).
//   - No page with older data outlasts a WRITE, and no write-back undoes one (writes.go).
//   - A page that may be dirty has a base or the exclusive lease (mappings.go).
//   - A write-back is answered once the servers or the keeper have it, and precedes later requests (deferred.go).
//   - A lock orders stores to mappings and the positions of appends (locks.go).
//   - The kernel never takes the source and target of a rename for one file by mistake (samefile.go),
//     even if the worker crashes between the two lookups (digests.go).
//   - A lookup asks the kernel to move a directory's dentry only if a failure cannot reach the program
//     (moved.go, dentries.go). Nothing is cached of a directory that has several nodes (aliases.go).
//   - A removal makes the kernel refuse no inode that still exists (removals.go).
//   - A directory's lock counts as free only when a notification has had it (dirlock.go).
//   - Nothing that a predecessor gave the kernel is used once its leases may be gone (succession.go).
//
// The tests run these rules against a seeded model of the kernel: see modelkernel_test.go.
//
// # Locks
//
// pendingReplies.listings and Tracker.saving come first, and then pendingReplies.mu. Succession
// reads the bases under nodeTable.mu. All other mutexes are leaves. None is held during a notification
// that can block, and only Tracker.saving during a call to the client that can.
package coherence
