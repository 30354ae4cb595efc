// Package openfile holds the state of a client's open files, and moves their data: it buffers
// writes, streams them to chains of chunkservers, commits them at the master, and serves reads.
//
// # Terms
//
//   - Inode: the state that all open files of one inode share. Handle: one open file.
//   - Piece: an aligned range of 1 MiB, the most that one frame carries.
//   - Extent: a contiguous range of dirty bytes within a piece. It grows while writes extend it, is
//     then sealed and sent, and is kept until its whole chain has acknowledged it. One that is likely
//     to be overwritten is first held for a while (hold.go).
//   - Stream: the queue of an inode's extents for one chunk.
//   - Commit: the mutation that makes acknowledged data part of the file; see package commit.
//
// # Invariants
//
//   - Every byte that a write accepted is in an extent, or on every replica of its chain, or else
//     an error is pending on every open handle of the inode.
//   - A close is asynchronous only if its data fits into the session's share of the free space
//     (headroom.go).
//   - After an asynchronous close, a write's error also waits for the next sync, and keeps the file from
//     getting a new name (asyncclose.go).
//   - The extents of a chunk reach its chain in the order in which they were sealed, also after the
//     chain was replaced. A write changes a sealed extent only if that was never sent, and no later
//     one has any of those bytes.
//   - A file grows without a write only over bytes that are zero on stable storage (grow.go).
//   - No frame is sent to a reflinked chunk.
//   - A commit names only data and chunks that whole chains have acknowledged.
//   - A committed chunk with unsynced writes has a stream or is in the unsynced table. A sync never
//     succeeds for data that a power loss of the whole chain may have taken; the age of the chunk's
//     version reveals that.
//   - A sync succeeds only once the master knows of it, if the master could discard that data after a
//     power cut (syncreport.go).
//   - The size of a file is the greater of the master's and the end of its dirty data. Nothing is
//     read beyond it.
//   - With leases, data is dirty only under an exclusive lease or a range lease.
//   - While it may have a range lease, no holder of a token sends a request that would recall it.
//   - A modification takes effect only in the session in which its lease and locks were checked.
//   - A file's copy is used only while its lease lasts and it has every change (retain.go).
//   - A sync, close or unlock ends only when the other mounts that have the file open know its size (sizes.go).
//   - Dirty data never exceeds Config.WriteBuffer, or MaxWriteBuffer if that is larger. Held extents
//     leave a third of the buffer to other writes. A pooled buffer belongs to one extent.
//
// # Lock order
//
//	a pin of the inode's lease  no token is held while waiting for a lease
//	Inode.writing               one modification; of two inodes, the lower ID first
//	Inode.awaiting              one write-back of a mapping that waits for the chunkservers
//	Inode.committing            one commit, sync, or change of size or time
//	Table.mu                    which inodes are open
//	Inode.mu                    all other state of an inode, its streams and its handles
//	the locks of the packages in Config
//
// The tokens are held across RPCs; the mutexes never are. Streams share Inode.mu because size,
// commit and session recovery each need one consistent view of attributes and dirty data.
//
// # Blocking
//
// Methods that take a context may wait for servers, for at most the I/O timeout without progress.
// A write blocks only while the write buffer or the cluster is full, or for the lease. A stream has
// a goroutine while it has work that the caller cannot do without waiting.
package openfile
