// Package iothread runs calls on a disk that may hang, so that they cannot hold up the end of the
// process.
//
// No signal ends a thread that waits for a hung disk, and a descriptor table lasts as long as any
// thread that shares it. A dead worker would keep its fcntl locks, its ports, its connections and
// the FUSE device. So the threads of this package each have a table of their own, and only the
// process's memory stays with a stuck one.
//
// # Invariants
//
//   - A function given to Go uses only descriptors that it opens itself, and closes them before it
//     returns. It passes none to another goroutine, and does not log.
//   - The threads keep the standard streams, and what the Go runtime had opened by Enable. A test
//     checks that the runtime needs no others.
//   - Threads are reused and never end. Callers bound their number.
//
// There are no locks, and Go does not block.
package iothread
