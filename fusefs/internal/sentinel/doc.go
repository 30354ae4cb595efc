// Package sentinel makes syncfs(2) and sync(2) reach the mount.
//
// The kernel sends no request for them, but they wait while its flusher writes dirty inodes, which FUSE
// does with a SETATTR. So a hidden inode, the sentinel, is kept dirty ("armed") while anything is
// unsynced, and its SETATTR is answered after a sync. The flusher ignores the reply's error, so a failure
// is reported by failing the write-back of a second hidden file.
//
// Only system calls on the mount can do either, and the process that serves it must make none. It starts
// its own program as a helper, which this package's init function takes over (helper.go). Further
// helpers make the kernel send a SETATTR or GETATTR for an open file (touch.go), or a LOOKUP for any
// file (lookup.go). Others take a file's inode lock (inodelock.go).
//
// # Invariants
//
//   - A change is answered only once the sentinel is armed. If that takes long or fails, as it does when
//     no path leads to the mount, the change is synced instead.
//   - While a file can be mapped for writing, the sentinel is armed again before its SETATTR is answered.
//   - A SETATTR is answered without a sync only if /proc proves that nobody waits for it, and only after
//     the sentinel has been armed again.
//   - An armed sentinel is pinned until an unmount has cleaned it, unless the worker is killed (pin.go).
//   - The helper keeps the mount busy only while it works. It does so for a caller, for open files or for a
//     failed sync, so an idle mount can always be unmounted.
//
// A helper's mu is held while it works, and none of its requests needs that. None is held with another.
package sentinel
