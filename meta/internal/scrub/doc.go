// Package scrub compares the replicas of each chunk with each other. Chunkservers verify their own
// replicas against their checksums, but releases up to 0.3.0 could leave a replica with an old block
// that has the checksum of the new one. A Service lives for one term of leadership.
//
// # Which replica is right
//
// One that fails its own checksums is wrong; the comparison reports it as corrupt, and repair
// replaces it. Between sound replicas nothing stored decides. A majority does not, because two of
// them may have missed the write, or one may be a copy of the other. Nor does the order of the chain:
// the head may have been resynced after a crash, or have outlived the right replica. So a divergence
// is recorded, and an operator resolves it.
//
// # Invariants
//
//   - A divergence is recorded only for blocks that no write touched while they were hashed, on good
//     members of a version that is still current under the chunk's lock.
//   - A record lasts until it is resolved or its chunk is freed, even if the replicas become equal:
//     the one that was lost may have been the right one. A clone inherits it.
//   - A recorded chunk is repaired, but not moved or encoded. Its replicas keep their differences in
//     a resync, and go to the quarantine before they are replaced or deleted.
//   - Until one pass has compared every chunk that such a release wrote, a chunk is also compared
//     before it is repaired, moved or encoded, and after it is cloned.
//
// While the log refuses them, records and progress last only for the term.
//
// # Locks and blocking
//
// The chunk's lock is taken only to record or resolve a divergence, so writers do not wait for a
// comparison. Service.mu is a leaf, taken inside Store.Read and Apply. Methods that take a context
// wait for chunkservers and the log.
package scrub
