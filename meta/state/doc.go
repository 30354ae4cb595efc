// Package state keeps the names that releases up to 0.3.0 exported from the master's state machine.
// Each stands for the same name in meta/internal/state, where it is documented. No name is added
// here, and fields and methods that 0.3.0 did not have may change without notice.
//
// Deprecated: The state machine is internal to the master. Use package client to work with a
// cluster, and package backup to verify or restore a backup.
package state
