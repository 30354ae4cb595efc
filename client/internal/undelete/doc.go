// Package undelete chooses the trash entries that a restore brings back. It is pure: it has no state
// and does no I/O.
//
// The trash has every name that was removed, including earlier files of the same name and temporary
// ones. A restore must bring back one state of a tree. For a given time that is well defined. Without
// one it undoes the last removal, whose start the package has to estimate, because a filesystem does
// not see where one command ends and the next begins. What it passes over stays in the trash.
//
// # Invariants
//
//   - At most one entry is chosen for a name, and for one that exists only a directory with entries.
//   - An entry is chosen only if its directory exists or is chosen too.
package undelete
