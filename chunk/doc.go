// Package chunk is the chunkserver. It keeps replicas of chunks as plain files in data directories,
// verifies every byte that it serves to the data plane (package pipeline), reports what it holds to
// the master, and executes the master's commands.
//
// This package is the public API and the wiring. The work is done by the packages under internal,
// each of which owns its state and its locks. A package imports only earlier rows:
//
//	chunkfile  the bytes of a chunk file       pause     cancellable sleeps
//	lease      the right to serve
//	datadir    one disk: superblock, space, health, syncs, deferred unlinks
//	index      the persistent footer cache     identity  cluster, epoch, incarnation
//	replica    the replicas and their locks
//	store      start, stop and the entry point for requests
//	scrub      background verification         transfer  copies and erasure coding
//	backups    backups of the metadata, and revocations, kept for the masters
//	restore    reconciliation with a master that was restored from a backup
//	agent      the conversation with the master
//
// # Invariants
//
//  1. No byte is served that does not match its entry in the checksum table (G5). Wherever a whole
//     block arrived, its entry is the sender's own checksum.
//  2. A write is acknowledged when data, table and, if the length grew, footer are in the page
//     cache, so killing the process loses no acknowledged write. Only a write that was never
//     acknowledged can leave a block without its entry.
//  3. The flag "being written" is durable before the first write of a dirty interval reaches a
//     replica that was synced before, and is cleared only when all writes are durable. After a
//     crash an unflagged replica therefore matches its table, and a block that does not is corrupt;
//     its entry is never recomputed.
//  4. A replica's bytes at and after its length are zero.
//  5. A replica's version only grows (L3), and is durable before it is confirmed. It reaches the
//     disk after all data that the chain has synced at earlier versions.
//  6. A file gets the name chunk-<uuid> when it is complete, and loses it only at the master's
//     command (G10, L2), or to a durable copy on another disk. A damaged file stays and is reported.
//  7. Epochs and incarnations only grow, and are durable before they are used. If no superblock can
//     be written, the server uses the previous incarnation and takes no data.
//  8. A write-back error reaches every later sync of its replica.
//  9. A shortage of descriptors, memory or space condemns no replica and no disk.
//  10. All I/O goes to the directory that was locked, wherever its path leads later.
//  11. The index only caches footers, and lists no files. An entry is durably revoked before its
//     footer changes, and is compared with the file before its first use.
//  12. A file never changes its format, and its size alone tells which it has.
//  13. After a power cut, the proof in a footer reaches the length at the last sync, and covers no
//     byte that is missing. The length itself may.
//  14. From feature level 17, the history in a footer covers every acknowledged write, and is durable
//     when the write is.
//
// # Lock order
//
// Locks are taken in this order: identity's joining, datadir's saving, a replica's mu, index's
// writing, a datadir.SyncGate, the replica set's mu. Each package's documentation lists its leaves.
//
// # What blocks
//
// Store methods block for as long as the disk does. The agent's retries are bounded by time alone,
// and the data plane does not wait for the agent. Reports wait for no disk, each disk has its own
// background tasks, and work that spans disks leaves a hung one behind (datadir/hang.go).
package chunk
