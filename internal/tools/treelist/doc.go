// Package treelist lists the directories of a depth-first walk, many in each request. It does for du
// and ls, which hold no leases, what the client's prefetching does through its cache.
//
// Invariants:
//   - A directory is read by its inode only if the user may search its parent. Otherwise it is listed
//     by its path, so that the master checks each step.
//   - A listing may be as old as the walk, but no older.
//   - The entries that were listed ahead are bounded.
//
// The package has no locks. List waits for the master.
package treelist
