// Package diskcache keeps file data on the client's disk, across mounts. It is for reads only, and
// every failure of the disk is a miss.
//
// # Why it is never stale
//
// Data is stored under a Key: cache epoch, inode, change counter and size. Four steps make a hit
// right, each in its own place.
//
// 1. A key names one content (meta/internal/coherence/offers.go). The master offers a key with a
// lease, and only while no session can write to the file without asking. Before it lets one write,
// it logs a higher change counter or a new epoch. So the key is out of date before the first byte
// changes, whether or not the writer lives to commit. Case by case:
//
//   - A writer with leases, of any release, needs an exclusive lease or a range lease, also to write
//     back a mapping or to punch a hole. For an offered file it gets one only by asking, and the
//     master raises the counter first. An exclusive lease that it holds already is downgraded when it
//     opens the file for writing.
//   - A writer without leases raises the counter by opening the file, and the file is not offered
//     again until it is closed. Such a write is acknowledged only with a commit, which raises the
//     counter too. A master that runs without leases ends the epoch.
//   - Truncation, reflinks into a file and length recovery are logged and raise the counter. Clones,
//     snapshot restores and mirrors are clients that use those and write like any other.
//   - A new leader does not know what was offered, so it assumes that everything was.
//   - A dead writer's file is not offered until its chunks are fenced. If it died with a master, that
//     holds for every file that it may have been writing, while the master keeps its tombstone
//     (meta/internal/chain/suspects.go). If the writer returns to reclaim its data, the counter must
//     not move, so the epoch is replaced instead.
//   - An operator's choice between replicas that differ replaces the epoch too. So does a chain
//     that goes on after all its members may have lost unsynced bytes with their power.
//   - A restore from a backup makes counters repeat, and ends the epoch. Epochs are random, so they
//     repeat neither then nor in another cluster.
//   - An inode ID contains a generation, or the ID of a snapshot, and is never used again.
//
// 2. The client uses a key only while it is current (metacache/offers.go, openfile/disk.go). It
// reads from here only under the lease that brought the offer, before any write of its own. It
// stores what it has fetched only if that still holds after the fetch, and only from chunk locations
// that are no older than the lease. A remount relies on nothing that it finds here but keys.
//
// 3. A block is returned only for the key and offset that it was stored under (format.go). Each has
// a 128-bit tag over all three. A CRC would not do: all blocks that end with their own CRC have the
// same one, so a disk that returns an older version of such a block would go unnoticed. Nothing is
// synced, because a block or tag that is torn, lost or misplaced fails this check.
//
// 4. Step 1 holds along one log. When all servers go back to a copy of their disks, nothing tells
// them so, and they offer the same keys for other bytes. So a block's tag also holds the log position
// of its offer, and the block is returned only if the present log has that position: the master lists
// where its recent epochs ended (meta/internal/state/epochends.go). A lost position stays lost, because
// every start begins a new, partly random epoch. Blocks from before the copy stay valid.
//
// # The directory
//
// All files are in a private subdirectory, and only those with names that the cache would give are
// ever removed. One process holds its lock, and alone writes and evicts. Others only read, which
// needs no coordination because of step 3, and take the lock when it is free. That covers the two
// workers of a restart, and two mounts with one directory.
//
// # Invariants
//
//   - The indexed files take at most Config.Size bytes, and number at most Config.MaxFiles.
//   - Queued data never exceeds Config.QueueSize. More is dropped.
//   - No caller of Read, Put or Close makes a system call on the disk, so a hung disk holds up only
//     goroutines of this package: at most maxBatch that write, and maxReads that read. They follow the
//     rules of package iothread, so they do not hold up the end of a mount's worker either.
//   - The filesystem's reserve of space and inodes is checked before each write and every reservePoll.
//   - A pooled buffer has one owner (L12). That of an abandoned read stays with its goroutine.
//
// # Locking and blocking
//
// Cache.mu is a leaf, and is never held across disk I/O. Open and Read wait for at most readTimeout,
// Store for storeTimeout, and Close for closeTimeout. Put does not block.
package diskcache
