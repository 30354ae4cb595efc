// Package datacache holds file data in memory, so that a change costs a reader at most the range that
// has changed.
//
// The cache knows nothing of leases. Its caller invalidates ranges, which starts a new Epoch, and
// names the epoch in which it began each read.
//
// # Invariants
//
//   - Data is stored and served only in the file's current epoch, so a slow read cannot bring back
//     what an invalidation has dropped.
//   - Put stores only whole blocks, so never the end of a file, which an append changes. Update is for
//     a caller that sees every write, and pads the end with zeros. A file uses only one of the two.
//   - Memory is bounded. A full cache evicts at random: LRU would never hit in a repeated scan of a
//     larger file.
//
// One mutex guards everything and is a leaf. Nothing blocks.
package datacache
