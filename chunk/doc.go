// Package chunk is the chunkserver: it keeps replicas of chunks as plain files in
// data folders, checks every byte it gives away, serves the data plane (package
// pipeline), and tells the master what it holds and obeys its orders.
//
// # Words
//
//   - folder: a data folder, one for each disk. It carries a superblock that says
//     which chunkserver of which cluster it belongs to, and a lock.
//   - replica: one chunk's file in a folder, described in footer.go.
//   - compact: a small replica whose file is a single block (compact.go), until it is expanded.
//   - table: the checksums of a replica's blocks; entry: one of them.
//   - period: the time from the first write to a replica until it is synced while
//     nobody writes. The footer's flag "being written" is set throughout.
//   - unclean: a replica that was in a period when the process or the machine died.
//     It serves nobody until it was made equal to a good one (Resync), or the master says
//     that its bytes stand (LetStand). It is complete if only the process died, and no disk
//     failed before: then the page cache still has all that was acknowledged. The master has a replica be unclean
//     at a version that others may have with other bytes (TakeOn).
//   - fence: the version that a replica is being made equal to; from then on requests of
//     lower versions are refused.
//   - broken: a replica at whose version a write was applied here and failed elsewhere in
//     the chain. It is reported, and counts as unclean after a stop.
//   - lease: the right to serve, which ends when no master has answered for too long.
//   - lost: a replica whose bytes cannot be relied upon any more: its disk failed
//     while it was being written or synced (L9), or its file is not what was written.
//   - sick: a folder's disk that is slow or failing; see condition.go.
//   - leftover: the file of a replica that was deleted, until it is removed.
//   - stretch: bytes that were written one behind the other. Long ones are written out, that is
//     sent on their way to the disk, while more come.
//   - scrub: reading every replica in the background, one pass in 14 days, to find
//     damage while good replicas are left.
//   - shard: a replica that holds a part of an erasure-coded chunk and never changes. It is stored
//     and served like any other, but only its logged checksum clears doubt (encode.go, decode.go).
//   - agent: the part that talks to the master.
//   - turn: the right of an order to touch a folder; each takes a few at a time.
//
// # Invariants
//
//  1. No byte leaves that does not match its table entry (G5). The entry of a
//     block is the sender's own checksum wherever a whole block arrived.
//  2. A write is answered when data, table and, if the length grew, footer are in
//     the page cache: killing the process loses nothing that was acknowledged.
//     Only a write never acknowledged can leave a block without its entry.
//  3. The flag "being written" is durable before the first write of a period
//     reaches a replica that was synced before, and it is taken away only when
//     everything written is durable. So after a crash an unflagged replica matches
//     its table, and a block that does not is corrupt; it is never "repaired".
//  4. Bytes of a replica at and behind its length are zero.
//  5. A replica's version only grows (L3), and is durable before it is confirmed.
//  6. A file gets its name chunk-<uuid> when it is whole; it loses it by order of
//     the master alone (G10, L2). A file that is damaged stays and is reported.
//  7. Epochs and incarnations only grow, and are durable before they are used. Where no
//     superblock can be written, the previous incarnation is used and no data is taken (fulldisk.go).
//  8. A write-back error reaches every later sync of its replica (syncgate.go, cache.go).
//  9. A lack of descriptors, memory or space condemns no replica and no disk (shortage.go).
//  10. All I/O goes to the directory that was locked, whatever its path leads to later.
//  11. The index only caches footers, and lists no files. An entry is durably revoked before
//     its footer changes (indexfile.go), and is compared with the file before the first use.
//  12. A file never changes its format, and its size alone tells which it has (expand.go).
//
// # Locks, in order
//
//	Store.joining  one change of the place in the cluster at a time
//	folder.saving  one write of a superblock; it may last as long as its disk hangs
//	replica.mu     one replica: held for writing by writes, for reading by reads
//	indexFile.writing  one commit of a directory's index
//	syncGate.mu    one sync of a file or directory
//	Store.mu       the map of replicas
//	cache.mu, folder.mu, leftovers.mu, changes.mu, dirtySet.mu, positionTracker.mu, indexFile.mu   leaves
//
// A replica that is being made or copied is locked before it enters the index; only
// then is a second replica.mu taken, that of the one it replaces.
// cache.mu may be held while a replica is tried (never waited for). Syncs run
// without replica.mu, on a pinned file, so that reads and writes go on.
//
// # What blocks
//
// Store methods block for as long as the disk does. The agent's retries are
// budgeted by time alone; the data plane does not wait for it.
package chunk
