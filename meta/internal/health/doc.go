// Package health decides which replicas of a chunk can be trusted and what the chunk needs. It
// consists of pure functions of the logged chunk and the registry's view of its chain: it has no
// state, takes no lock and never blocks.
//
// Trust follows from the version. A member of the logged chain is
//
//   - Good if it has confirmed a sound replica of the current version.
//   - Lagging if it has every acknowledged byte but may differ in others: it is at the previous
//     version, or its process died during a write. It is resynced and never counted as lost.
//     Package chain ensures that such a member is at most one version behind.
//   - Pending if nothing is known yet: it disconnected too recently to be given up, or has not
//     reported since it registered.
//   - Lost if it is dead or holds anything else. A replica on a failed or hung disk is lost too,
//     provided that a dependable one exists elsewhere.
//
// While a good replica can be reached, a member that other chunkservers cannot reach is treated like
// a disconnected one: it is pending, and then lost. While only lagging ones can, it stays pending.
//
// A replica that may be from an image of its disk (verify.go), or may have a write that a snapshot
// lacks (snapshots.go), ranks as a copy. The first kind is pending while it may yet prove the best.
//
// If all members are lost, the one with the best evidence is the last resort, unless using it could
// destroy better data (choice.go). The age of the next version tells clients that acknowledged bytes
// may be missing.
package health
