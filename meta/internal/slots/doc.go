// Package slots keeps a value for each slot of an inode or a chunk, outside the state.
//
// A Table grows by pages. So it never copies its values, which would hold up its owner's lock for
// long in a large cluster, and a page in which nothing was set takes no memory.
//
// A Set has one bit for each slot, or for each group of slots. It is small enough to grow by copying.
//
// Neither has a lock: the owner serializes the calls.
package slots
