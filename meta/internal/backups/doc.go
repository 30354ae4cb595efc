// Package backups keeps backups of the metadata on a few chunkservers, so that the files survive the
// loss of all masters' disks. Heartbeats say which backup each chunkserver has. The leader sends one
// snapshot, piece by piece, to those whose backup is outdated.
//
// A round begins when the interval has passed and the metadata has changed. In a young term the
// interval is shorter and doubles with each round, unless backups are large. A chunkserver that
// missed a round is served, or replaced, without waiting for the next.
//
// # Invariants
//
//   - Only a master that is known to be current sends backups, and none during a restore.
//   - One piece is in memory and in flight at a time, so heartbeats never wait for more.
//   - The schedule follows the monotonic clock.
//
// # Locks
//
// Distributor.mu is a leaf.
//
// # What blocks
//
// Only Run. It waits for chunkservers, each piece for a bounded time.
package backups
