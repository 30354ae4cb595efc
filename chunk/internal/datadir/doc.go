// Package datadir manages one data directory, which stands for one disk. It owns the directory's
// lock, superblock and file names, and tracks the disk's space and health. It knows nothing about
// individual replicas.
//
// A data directory holds:
//
//	superblock                   package superblock
//	lock                         held while a process uses the directory
//	00/ ... ff/chunk-<uuid>      package chunkfile; the superblock selects the layout
//	00/ ... ff/chunk-<uuid>.<n>  temporary: an incomplete replica, or a deleted one (unlink.go)
//	quarantine/chunk-<uuid>.<n>  a duplicate, unknown to a restored master, or of a lost chunk
//	boot                         boot.go
//	origin                       origin.go
//	unverified                   unverified.go
//	restored                     restoremark.go
//	decommissioned               decommission.go
//	siblings                     bare.go
//	probe                        probe.go
//	index                        package index
//	position, starts             package identity
//	damage                       package replica
//	scrub                        package scrub
//	backups/                     package backups
//
// # Space and health
//
// All space accounting is in space.go: Available says how much a new replica may count on,
// NotePlacement charges one, and Refresh measures the disk again.
//
// Every I/O error goes through Dir.Failed, which decides whether the disk is full, has failed, or
// is not at fault. Every latency sample goes through Dir.RecordLatency to the detector in
// slowdisk.go. health.go combines both into the Condition that the master sees.
//
// # Invariants
//
// All I/O goes to the directory that was locked, wherever its path leads later. A failed Dir stays
// failed; a disk that returns gets a new one. A shortage of descriptors, memory or space never fails
// a disk.
//
// # Lock order
//
// saving precedes the index's lock, which the OnIncarnationChange callback takes. unlinking
// precedes measuring. The SyncGate of a file or subdirectory precedes that of the filesystem
// (groupcommit.go). All these are held across I/O. Dir.mu and the unlink queue's mutex are leaves
// and are never held across I/O, so Status does not wait for a hung disk.
package datadir
