// Package bench measures a whole cluster through a mount and prints one table:
// sequential and random I/O by fio, and a storm of namespace calls by 1 and by 8
// processes. `make bench` runs it; plain `go test` does not.
//
// Master, three chunkservers (three copies of everything) and the mount run as
// processes of their own on loopback, with default settings and their stores on
// /dev/shm: what is measured is the software, not a disk. Reads are cold: the
// mount was made anew and the kernel's caches were dropped.
//
// BenchmarkStalls measures the longest call of a writer while servers are killed and stopped;
// BenchmarkRedundancy, BenchmarkReadWhileRepairing and BenchmarkScrub how fast what is
// lost is replaced, and what that costs readers. Flags of theirs: -stall.files, -recovery.gib,
// -recovery.replicas, -recovery.disk, -recovery.rate.
//
// BenchmarkFailover (`make bench-failover`) measures the longest call while a group of masters
// replaces its leader. Its flags are -failover.files and -failover.rounds.
//
// BenchmarkErasure (`make bench-erasure`) compares 4+2 with three replicas. Its flags are
// -erasure.mib and -erasure.rounds.
//
// BenchmarkSnapshot and BenchmarkSnapshotFirstWrite (`make bench-snapshots`) measure how taking and
// deleting a snapshot delays clients, and the copy of a chunk on ext4 and XFS. Their flags are
// -snapshot.files and -snapshot.rounds.
//
// BenchmarkDiskCache (`make bench-cache`) measures two passes through a disk cache. Its flags are
// -cache.mib, -cache.files, -cache.rounds and -cache.disk.
//
// BenchmarkCeiling measures the operations a second that the master serves to 64 SDK clients. Its
// flags are -ceiling.clients, -ceiling.time and -ceiling.disk.
//
// Figures depend on the machine. `make bench-peers` measures other filesystems in the same run.
package bench
