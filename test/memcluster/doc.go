// Package memcluster runs a real master and real chunkservers in the test's process, on in-memory
// connections and disks, so that they can run in fake time (testing/synctest).
//
// [Start] returns a cluster that is ready for clients. [New] returns one without servers, for a
// test that configures each server itself.
//
// Hooks count, delay and fail the calls of the master ([Cluster.Hook]) and the requests of each
// chunkserver ([Node.Hook]). The methods that inspect the master recall no lease.
//
// Methods may be called from any goroutine, hooks included, and report their own failures to the
// test. The package does not import client, so that package's own tests can use it.
package memcluster
