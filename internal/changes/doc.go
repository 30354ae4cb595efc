// Package changes records when the bytes of a chunk last changed, so that a master that was restored
// from a backup can tell which chunks still hold what they held at that backup.
//
// Time is the master's log position, which it announces to the chunkservers. A write is stamped with
// the last one that the head of its chain has heard, which is below that of the write's commit. Each
// replica and shard stores a History, and passes it on to its copies.
//
// The package has no state and no locks.
package changes
