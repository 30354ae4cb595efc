// Package ranges keeps the byte ranges of file locks, for the master and the client.
//
// A Map has one owner's ranges, and an Index those of all owners of a file. Both are interval trees,
// so a call costs about log n for each range that it returns or replaces. A range includes its End,
// so that the last byte of the largest file needs no number above it.
//
// # Invariants
//
//   - The entries of a Map are disjoint and as few as possible: two that touch differ in value.
//   - A Map never changes. With and Without return another, which shares most of its memory.
//   - No result depends on the shape of a tree, which is random.
//
// Nothing here blocks or takes a lock.
package ranges
