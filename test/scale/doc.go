// Package scale measures a cluster of three master processes with TLS at two sizes, ten times apart.
// `make bench-scale` runs it, and docs/bench/README.md has the method. Each benchmark prints a table
// with both sizes, the targets, and how the cost for each file, client or mount has changed. A test
// runs the same steps at a tiny size, and checks everything but the targets.
//
// # Files
//
// The files are made in bulk, by a process that applies commands to a state of its own and writes that
// as the first master's checkpoint (populate_test.go). Their chunks exist only in the simulated
// chunkservers (server_test.go), which speak the real protocol to the masters and have no data plane.
// Both derive names and placement from a file's number (layout_test.go), so a chunkserver stores only
// what has changed since.
//
// # Clients and mounts
//
// These use real chunkservers. The SDK clients run in the benchmark's process (clients_test.go), and
// the mounts in their own (mounts_test.go). With -v, each step logs who spent the processor time.
//
// # Invariants
//
//   - A result counts only once its effect is verified, on the chunkservers where it has one.
//   - Every wait has a limit. A row that reaches it fails the benchmark, and the table still appears.
//   - A missed target is marked in the table and fails nothing, because it depends on the machine.
//
// # Locks
//
// The mutex of a simulated chunkserver is a leaf, and is not held across I/O.
package scale
