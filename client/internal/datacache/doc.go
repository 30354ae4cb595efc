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
//   - Only whole blocks are stored. The end of a file is padded with zeros, so a caller that does not
//     see the write that extends it must invalidate it.
//   - Memory is bounded. A full cache evicts at random: LRU would never hit in a repeated scan of a
//     larger file.
//
// One mutex guards everything and is a leaf. Nothing blocks.
package datacache
