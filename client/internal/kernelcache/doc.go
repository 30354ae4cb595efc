// Package kernelcache tracks what the kernel caches under the client's leases, and invalidates it.
//
// The kernel keeps a directory entry for a short time, so that path components and files that were
// just listed are not looked up repeatedly. The Tracker logs the entries that may still be cached.
// To invalidate a directory it waits until the kernel has applied all replies and then expires the
// logged entries one by one. That takes the kernel's lock on the directory, which a system call
// that waits for this very invalidation may hold. A mount then fences the directory; for any other
// kernel, the entries' timeout is waited out.
//
// The entries that name an inode end with that inode's lease too; names.go says why.
//
// The caller decides what is cacheable. It must log an entry in the same critical section in which
// it checks the lease, so that an invalidation that starts later finds the entry.
//
// The Tracker's mutex is a leaf and is never held during a call to the kernel. Only Revoke,
// DropEntries, DropNamesOf, DropMoved, FenceChange, DiscardFile and Wait block.
package kernelcache
