// Package hooks has the calls on a client that only the mount and the commands of DistriFS make. It is
// not part of the SDK: it uses internal types, and may change in any release.
//
//   - [MountLink] serves a mount's diagnostics, asynchronous closes, disk cache and relayed calls.
//   - [Succession] lets a mount's client outlive its process.
//   - [MirrorEnd] has the calls that mirrors and snapshot restores make about a volume.
//   - [Listings] reads many directories at once for du and ls.
//   - [UseFiles] and [MayWrite] spare cp the requests that a client without leases would repeat.
//   - [ReturnIdleLeases] leaves a clone with leases only on its own files.
//
// The invariants and the lock order are those of client/internal. The only lock here is
// Succession.mu, a leaf.
package hooks
