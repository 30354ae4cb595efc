// Package fence raises the cluster-wide write fence. Overwrites bypass the master, and a location
// stays valid as long as its chunk's version. Raising every version would take time per chunk, so
// each location also carries one logged number, which a snapshot raises:
//
//  1. The next number is logged as required. Locations keep the old one.
//  2. Chunkservers refuse clients' writes with a lower number, and finish those that got in.
//  3. They refuse forwarded writes too. Only a head that has missed step 2 still sends any.
//  4. The caller changes the state, while nothing can be written anywhere.
//  5. The number is logged as issued. Writers that were refused fetch their locations again.
//
// # Invariants
//
//   - A chunk's description holds its fence number and whether it is shared, both from one state. So
//     a location of a chunk that step 4 has frozen either says so or has an old number.
//   - Before step 4, every chunkserver has confirmed steps 2 and 3 or has lost its lease. Every
//     message that renews a lease states the limits as they are after its sender was heard.
//   - Step 5 follows step 1 even after a failure, in the next term at the latest.
//
// # Locks and blocking
//
// The mutex is a leaf. Begin waits for the log. The methods that take a context wait for
// chunkservers until it ends, and Around also for the log.
package fence
