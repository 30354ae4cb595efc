// Package chain changes the chains of chunks. It replaces failed members, resyncs replicas, fences
// dead writers, seals, unseals and trims chunks, copies reflinked ones on write and recovers file
// lengths. It also decides which replicas and shards clients may be told about. All its state is
// soft and lives for one term of leadership.
//
// # Invariants
//
//   - A version is logged before any chunkserver hears of it.
//   - Only the holder of the chunk's lock raises a version, by compare-and-set, and never to a
//     chain of fewer than min-replicas members.
//   - A location names the whole logged chain, so no write is acknowledged by only a part of it.
//   - Readable members are identical. Members at the previous version have every acknowledged byte
//     but serve no reads or writes.
//   - A version is raised only after a survivor has adopted the current one. A replica with every
//     acknowledged byte is therefore at most one version behind, however often processes die.
//   - Clients may be sent to a replica that is only presumed, but no chain is built on one.
//   - A shared chunk is neither shown nor cloned while its replicas may differ (unfenced.go).
//   - A change that may lose acknowledged bytes raises the age of the version.
//   - A replica that may be damaged or old becomes authoritative only by the rules of doubt.go.
//   - A replica that may be from an image of its disk serves only after a comparison (verify.go).
//   - No client is told that a chunk is lost while a chunkserver may return with it (lost.go).
//   - The space of deleted data is reclaimed before a writer is told that chunkservers are full.
//
// # Locks and blocking
//
// The chunk's lock (package chunklock) is held across proposals and commands. Methods that need the
// caller to hold it say so. The package's mutexes are leaves and may be taken inside Store.Read and
// Apply. Methods that take a context wait for the log and for chunkservers, for a bounded time; Set
// waits for the log; the others do not block.
package chain
