// Package gc frees what nothing refers to any more. The Reaper removes orphaned inodes and unused
// chunk assignments from the log. The Collector deletes the replicas of freed chunks and surplus
// replicas of live ones. Both keep only soft state and live for one term of leadership: whatever
// they forget is found again in the state or a block report. Neither scans the chunk table, and a
// round takes only a sample of the reserved inodes or stray replicas if there are many.
//
// # Invariants
//
//   - A replica is deleted only if this log has freed its chunk, or if it is outside a chain with
//     all its good replicas and is not newer than that chain. The replicas of a coded chunk are
//     deleted when it has all its shards, and those of an uncommitted one if they are older.
//   - The replicas and shards of a chunk that is lost when it is freed go to the quarantine. Only
//     the list of those is logged (lost.go).
//   - Nothing is deleted in safe mode. Replicas of freed chunks also stay until the master's
//     directory is confirmed to be the newest.
//   - An orphan is reaped only when no client has it open, holds a lease on it, owes one, or may
//     reclaim it, and no absent session may hold it.
//   - No round of the Reaper overlaps the restore of one of its orphans from the trash (spare.go).
//   - The trash loses entries only when they are due, or to a request or repair that lacks space
//     or quota and for which it can free enough. Each early deletion is an event (trash.go).
//   - An orphan that the trash will keep is not reaped while its first chunk is only announced.
//
// # Locks and blocking
//
// The deletion queue's mutex is a leaf, taken inside Apply. Deleting a surplus replica holds the
// chunk's lock. Methods that take a context block; the others do not.
package gc
