// Package task runs the master's background goroutines so that they can be stopped together.
//
// Every goroutine that outlives an RPC handler belongs to the Group of the current term. Stopping
// that group is what guarantees that nothing from an earlier term proposes in a later one.
package task
