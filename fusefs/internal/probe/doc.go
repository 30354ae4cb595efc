// Package probe finds out how the kernel's FUSE behaves, on a private mount that has one file.
//
// # Invariants
//
//   - It tries each behavior and reads no version, because distributions backport fixes and faults.
//   - No result depends on how long something takes.
//   - While its own thread holds a directory's lock and another waits for that, the request is unread.
//     So SIGKILL still ends both.
//
// The package has no locks. Run blocks for some milliseconds, and starts the helper of package sentinel.
package probe
