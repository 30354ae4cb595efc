// Package command sends the master's commands to chunkservers.
//
// A command carries the master's epoch and blocks until the chunkserver answers, falls silent or
// exceeds the timeout. When it returns, the registry knows the replica's new state. Callers must
// log a version before they send a command that names it. A Sender has no state and no lock.
package command
