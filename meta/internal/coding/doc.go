// Package coding converts idle chunks to erasure-coded shards and back, and keeps the shards whole
// and well placed. It plans jobs, which package repair finds with its scan and runs within its
// limits. A Manager lives for one term of leadership and has only soft state.
//
// # Encoding
//
//  1. Seal the chunk (below).
//  2. Log its shards, uncommitted, on chunkservers that satisfy the policy.
//  3. A holder of a replica writes the shards, syncs them and verifies them by decoding.
//  4. Each shard's chunkserver confirms it to the master.
//  5. One command replaces the chain by the shards, unless the chunk's version has changed.
//
// Package gc then deletes the replicas. A failure before step 5 frees the shards, and so does the
// next term. Every attempt has new shard ids, so a late write of an old one touches nothing.
//
// # Sealing
//
// Writes do not raise a version, and clients cache locations, so only chunkservers can stop a
// writer. The master hides the chunk's location, raises its version on all replicas, logs that it is
// shared, and only then shows the location again. Therefore:
//
//   - A write at an older version was on every replica before they adopted the new one, or is
//     refused. No client has a location at the new version that is not marked as shared.
//   - A refused writer asks for the location, sees that it is shared, and asks for a writable chunk.
//     Package chain then unseals it at a higher version, which ends any encoding. A chunk that was
//     reflinked is cloned instead.
//   - A failover before the last step leaves an ordinary chunk at a higher version.
//
// That holds for every writer: with or without a lease, expired, or with frames in flight. No
// acknowledged byte is lost, and the shards equal the replicas. The whole replica is encoded, also
// what lies after the end of the file. The file's attributes and change counter stay the same, so
// no client drops its cache or is refused a reclaim. A later fsync finds a chain or durable shards,
// at a version of the same age.
//
// What remains is that a writer must not get an error for its acknowledged writes:
//
//   - The file's leases are revoked for the seal. The holder first commits its writes and the length
//     of a file under construction, and the chunk is sealed only if it is still idle after that.
//     A file in the trash has no leases, and must still be there when the version has been raised.
//   - A client whose session has expired commits later. Commit and Reclaim accept a shared chunk
//     that the file still has, and no other client has replaced it unless the file has changed.
//   - A session without leases cannot be made to commit, so a file that one has open for writing is
//     not sealed. That is checked again when the replicas have the new version, because it may have
//     opened the file and written just before.
//
// Idleness is per chunk. In a file that is open for writing, a chunk must be idle for at least
// Config.OpenIdle, whatever the policy says, so that a busy writer seldom waits for a decoding.
//
// # Decoding
//
// The new holders decode the chunk at its current version, while the log still lists only the
// shards. One SetChain then gives the chunk its chain and frees the shards. After a failure the
// copies are surplus replicas. A chunk gets from one k+m to another by way of replicas.
//
// # Shards
//
// A shard is rebuilt, verified or moved by putting it on its target at its current version, and then
// logging the target with the next version. Its bytes are the same at every version.
//
// # Invariants
//
//   - The log drops a chain or shards only when all that replaces them is durable.
//   - A shard that is unclean or accused returns to service only by matching its logged checksum.
//   - At most one job runs on a chunk and its shards; the caller ensures that.
//
// # Locks and blocking
//
// In order: the claim on the file's leases, the chunk's lock, a shard's lock. The chunk's lock is
// not held while it is encoded or a shard is copied, so writers do not wait for that. The mutex of
// the idle times is a leaf, taken inside Store.Read and Apply. Only Job.Run, Scan.Finish and
// DecodeAndHold block.
package coding
