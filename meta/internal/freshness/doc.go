// Package freshness detects a master that was started from a stale copy of its directory. Such a
// master would reissue ids that are in use and mix up files (G1, G10). Only its peers can tell, so
// the master announces its log position to them, and they present the newest one they have seen
// when they connect.
//
// Each term begins with a new epoch and a Guard, which is in one of four states:
//
//   - waiting: requests wait until every chunkserver has stated what it knows, or briefly if some
//     are down.
//   - provisional: the master serves, but chunkservers do not store its epoch and nothing is
//     deleted, so they can still return to another directory. It does not serve while one
//     of them says that it works for a master that was restored later, or while some run and
//     none comes (deserted.go).
//   - confirmed: a majority knew nothing newer, or file data now depends on this log.
//   - stale: a peer knew something newer. The master serves only Status until it is stopped.
//
// Another master that has records which this one lacks is such a peer too. A master that has created
// a new cluster in a bare mount point is recognized by the chunkservers that call it (unmounted.go).
//
// A client that has only read what the log lacks is refused alone: it must not go on, because the
// change counters and inode ids that it knows will be issued again.
//
// An operator who has lost the newest directory restores an older one (meta/backup). That begins
// an epoch above all earlier ones. What peers know of those is then no evidence: such clients are
// refused, and such chunkservers are left to package reconcile.
//
// # Locks
//
// Both mutexes are leaves, and Guard.Applied takes them under the store's lock.
//
// # What blocks
//
// Begin waits for the disk. Await and CheckChunkserver wait while the guard is waiting, and
// CheckMounted briefly in a cluster without chunkservers.
package freshness
