// Package trash serves the RPCs that turn a volume's trash on and off, list it, restore from it and
// purge it. Package state stores the entries, and package gc expires them.
//
// # Invariants
//
//   - A caller sees, restores and purges only entries inside its export to which it has a right.
//   - A restore or purge that a mount relays touches only what its user can reach from one
//     directory. Such a purge drops only inodes that the user owns.
//   - A listing reads a view of the state, so it does not block changes. Every request and reply
//     has a bounded size.
//   - A restore recalls leases and is checked like any other change of a directory, and its inode is
//     not reaped meanwhile. Repeating a restore that has succeeded is no error.
//
// The package has no locks. Its methods wait for a view, for recalls and for the log.
package trash
