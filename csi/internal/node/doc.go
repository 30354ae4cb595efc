// Package node is the CSI node service. It stages one mount for each volume, and binds that into
// the pods. The kernel's table of mounts is its only record.
//
// Invariants:
//   - It makes no request to a mount, not even a stat. A process that waits for the reply of a dead
//     worker cannot exit, so its container would never be restarted.
//   - A read-only target is never writable, also not in the namespaces that it propagates to.
//
// Calls for one path exclude each other; the second gets Aborted.
package node
