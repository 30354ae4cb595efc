// Package trash tests the trash, the removal of trees at the master, and the flags of chattr, with
// real processes, mounts and commands.
package trash
