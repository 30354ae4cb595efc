// Package treesync makes a live directory tree equal to a snapshot, by applying a diff. It acts as
// root and reflinks all data. A volume lock keeps other writers out of the tree.
//
// Invariants:
//   - Names are added in order of depth. A directory's new parent is then already in its final place,
//     so no order of renames can form a cycle, and no staging directory is needed.
//   - A file that both trees have keeps its inode, unless it must cross the boundary of a volume.
//   - Nothing records a position. After an interruption the tree is valid but mixed, and the diff
//     from a new snapshot of it completes the work.
//
// One goroutine owns all maps and changes existing names. Workers only create or rewrite single
// files, so the package has no locks.
package treesync
