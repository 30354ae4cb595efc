// Package chunkmap maps a file's chunk indexes to chunk locations. It caches them, asks the master
// for missing ones, and has the master replace chains that fail.
//
// It also remembers the change counter at which the client last saw each file, because a change by
// another client invalidates the file's locations and whatever was cached of its data.
//
// Invariants:
//
//   - The cached version of a chunk never decreases, and a chunk known to be shared stays so at that
//     version.
//   - A reply is cached only if it was requested after the file's last invalidation (see Stamp).
//     Otherwise a slow reply could direct a write to a chunk that has been freed or shared since.
//   - Nor is it cached if a later request or a commit has named another chunk, even one that has left
//     the cache since. The reply may name the shared chunk of which that is the copy.
//   - Holes and uncommitted chunks are cached for a second only, because another client may commit
//     a chunk in their place.
//   - A fresh chunk is handed to one writer only.
//   - The cache is bounded; the least recently used file is evicted first.
//
// The Map's mutex is a leaf. Methods that take a context or a budget block on the master; the
// others never block.
package chunkmap
