// Package treeremoval removes a directory tree on the master, in steps that the caller repeats.
//
// # Invariants
//
//   - Each step starts at the root of the tree. What is left of the tree is the only record of
//     progress, so any leader can take the next step, and the removal stops when its caller does.
//   - Each name is removed by an ordinary unlink, with the caller's permissions and the usual
//     recalls. A name that has come to mean another inode stays.
//   - A step visits a bounded number of names, on a bounded number of goroutines that end with it.
//   - A tree that contains snapshots or the target of a mirror is refused.
//   - A directory with a quota, a trash or a schedule stays, unless the request is to remove a volume.
//
// The package has no locks. A step waits for recalls and for the log.
package treeremoval
