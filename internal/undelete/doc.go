// Package undelete plans a restore from the trash and carries it out (restore.go), on the Tree of a
// client or of a mount. It does no I/O of its own.
//
// The trash has every name that was removed, including earlier files of the same name and temporary
// ones. A restore must bring back one state of a tree. For a given time that is well defined. Without
// one it undoes the last removal (removal.go). What it passes over stays in the trash.
//
// Nothing in the history tells a file that a user removed from one that a program removed when it
// was done with it, such as a journal. So no file that exists is protected by an estimate: a plan
// that adds names beside such files needs the user's confirmation (live.go). The names of well-known
// journals and locks are a second guard, and also serve trees that come back whole (workfiles.go).
//
// # Invariants
//
//   - At most one entry is chosen for a name, and for one that exists only a directory with entries.
//   - An entry is chosen only if its directory exists or is chosen too.
//   - A journal is chosen only with its database, and in a later level.
package undelete
