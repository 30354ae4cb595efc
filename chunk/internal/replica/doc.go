// Package replica implements a chunkserver's replicas: reads, writes, syncs, version changes,
// copies, verification and crash recovery. A Replica is one chunk's file, a Volume is a data
// directory with the replicas in it, and the Set maps chunk ids to replicas across all volumes. The
// numbered invariants in package chunk's documentation are mostly kept here.
//
// # Terms
//
// A dirty interval lasts from the first write to a replica until a sync during which nothing was
// written. The footer's flag "being written" is set throughout.
//
// An unclean replica was in a dirty interval when the process or the machine died, or has a version
// at which other replicas may hold other bytes (AdoptUnclean). It serves no request until it is
// resynced or the master declares it authoritative. It is complete if only the process died and the
// page cache has provably kept every acknowledged write (pagecache.go). It is torn while some of its
// blocks do not match the checksums in its file (torn.go). It is copied or outdated if it comes from a
// copy of its directory, and may then lack synced writes too (unclean.go). All of this survives any
// number of restarts, because the master chooses between unclean replicas by it.
//
// A replica's proof says how much of its length is known to have its data on the disk (proof.go).
//
// An unverified replica may be from a recent image of its disk. It is unclean until its write count
// has been compared with those of the other replicas (unverified.go).
//
// A replica's history says when its bytes last changed, for a restore (history.go).
//
// A broken replica applied a write that failed elsewhere in the chain. It is reported, and counts
// as unclean after a restart.
//
// A corrupt replica has a block that cannot be read as it was written. A lost replica cannot be
// relied on at all: a write-back or sync failed (L9), or its file is not what was written.
//
// A replica's fence is the version that it is being resynced to. It refuses lower versions.
//
// A replica's reservation is the blocks that stay allocated whatever they hold; see reserve.go.
//
// A shard is a replica that holds part of an erasure-coded chunk and never changes. It is stored
// and served like any other, but only its logged checksum can make it clean again.
//
// # Where decisions are made
//
// placement.go chooses the volume of every new file. Client writes to an existing replica pass
// admitWrite, which holds the write fence. Set.commitCopy puts a new file in a replica's place,
// also on another volume: a Replica never changes its volume once it has its name. A move (move.go)
// makes a new one too, and Replica.lock leads those who hold the old one to it. A replica on a
// hung disk makes way for a copy without its lock (displace.go).
//
// # Lock order
//
//	Replica.mu   held for writing by writes, for reading by reads; never leaves this package
//	the index's commit lock
//	datadir.SyncGate
//	Set.mu       the map of replicas
//	the mutexes of cache, dirtySet, backlog, damageList, writerShard and ChangeQueue: leaves
//
// A replica that is being created or copied is locked before it enters the map. Only then is a
// second Replica.mu taken, that of the replica it replaces or shares blocks with (relatives.go); a
// write that moves its replica takes them in the other order. The cache may try a replica's lock
// while it holds its own, but never waits for it. Syncs run without Replica.mu, on a pinned file,
// so that reads and writes continue. Code that visits the replicas of several disks takes no
// Replica.mu, because a hung disk may hold it (summary.go). The members of a batch wait for
// each other with Replica.mu held (batch.go).
package replica
