// Package reconcile matches the chunkservers to a state that was restored from a backup. They hold
// what the lost history left them: newer versions, moved replicas, and chunks that the backup does
// not know.
//
// A restore has three steps:
//
//  1. Every chunkserver reports its replicas, or the operator writes it off. The master serves no
//     client, and no chunkserver registers or changes anything.
//  2. The master logs the newest reported version of each chunk with its holders. Then it logs the
//     end of the restore, with a generation above all that it has heard of.
//  3. Each chunkserver quarantines the replicas that the log does not place on it, reinstates
//     those that it does and that an earlier restore has quarantined, stores the restore's mark and
//     registers. This step may come at any later time.
//
// Chunks that were erasure-coded or cloned after the backup are adopted in the same steps; see
// shards.go and clones.go. Those whose bytes changed are marked; see changed.go.
//
// # Invariants
//
//   - Nothing is placed on a chunkserver, and none of its replicas is deleted, before step 3. So that
//     step is exact even if the lost history has issued an id that is in use again.
//   - While a chunkserver of a chain is before step 3, no write to the chunk is acknowledged.
//   - Two histories may have used one version for different bytes. A chunkserver therefore marks its
//     replicas unclean unless its report counted in step 2 and it had seen the newest epoch.
//   - A chunk is marked before a client can read a replica that changed within a restored file.
//   - Reports and write-offs are soft state. After a crash step 1 starts over, and steps 2 and 3 can
//     be repeated.
//
// # Locks
//
// Reconciler.mu may be held while reading the store or the registry, but not while proposing.
//
// # What blocks
//
// Reconcile and Run wait for the log. Until step 2, memory grows with the replicas and shards that
// are newer than the backup, or were written after it.
package reconcile
