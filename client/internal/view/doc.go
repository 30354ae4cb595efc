// Package view produces attributes and listings as this client's callers must see them.
//
// Three packages each know a part: the metadata cache or the master has the committed state,
// openfile has the dirty data that changes size and times, and atime has unreported reads. A View
// passes every reply through all three, in that order, so that the open files also learn of changes
// by other clients.
//
// The package has no state and no lock. It holds none of their locks while it calls another.
// Methods that take a context block on the master.
package view
