// Package memcluster runs a real master and real chunkservers in the test's process, on in-memory
// connections, so that they can run in fake time. The test supplies their disks.
//
// Dial may be called from any goroutine. The other methods are for the test's goroutine.
package memcluster
