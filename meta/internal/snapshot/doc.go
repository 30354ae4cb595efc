// Package snapshot takes and deletes the snapshots of volumes, on request and by schedule. Package
// state stores them. One attempt to take some snapshots has these steps:
//
//  1. Clients write back what they hold in the volumes, and chunkservers answer. Dead ones of both
//     expire meanwhile. Nobody waits for this step.
//  2. Write leases in the volumes are recalled again, and none is granted until step 3 has ended.
//  3. Inside a new write fence (package fence), the snapshots are logged as pending.
//  4. The chunkservers sync, and the snapshots are logged as ready, which makes them visible.
//     The leases on the directories that list them are recalled first.
//
// # Invariants
//
//   - A ready snapshot has every write that a client with a live lease acknowledged before step 2,
//     and no write that began after step 3. Its data is durable on every live chunkserver.
//   - A dead client's chunks on chunkservers that are down stop no snapshot. If only those know a
//     file's length, the snapshot has the last committed one, and says so (affected.go).
//   - Steps 2 and 3 end within maxPause, apart from the log's syncs. Otherwise the attempt fails, and
//     writers get some time before the next.
//   - A pending snapshot that no running attempt has logged is deleted, and never becomes ready.
//   - A deleted snapshot is freed only after no client caches it.
//   - Schedules delete only the snapshots that bear their own interval.
//   - A rule's intervals neither overlap nor leave gaps, whatever its zone's clocks do.
//   - A snapshot that a mirror needs is not deleted. While a round changes a target, only the holder
//     of its lock takes snapshots there, and nobody of a volume around it (holds.go).
//
// A volume's lock, which a restore holds, is logged by steps 1 to 3 too (lock.go).
//
// # Locks and blocking
//
// The token of steps 2 and 3 is held across recalls, commands and proposals. The mutexes are leaves,
// and may be taken inside Store.Read. The methods that take a context wait until it ends at most,
// and for the log.
package snapshot
