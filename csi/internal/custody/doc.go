// Package custody keeps a node's mounts alive while the driver's pods come and go.
//
// The node plugins and the keeper of a node are peers. Each holds the descriptors of every mount, so
// the kernel keeps the connection while one of them lives, and each starts a worker if none serves.
// The first peer in rank also takes over from the live workers of the others, because a worker dies
// with its container. The rank is: node plugins, keepers, then the peers that were told to stop;
// among equals, the youngest first.
//
// A peer listens at STATE/peers/ROLE-START.sock, where START is its start in nanoseconds since boot,
// and renames that to ROLE-START.leaving. The one call is an exchange over SOCK_SEQPACKET: the caller
// and then the listener sends a JSON message for each of its mounts, with the descriptors attached,
// and a last one without a mount. Pods of different releases meet here, so fields may only be added.
//
// Invariants:
//   - Mount returns after it has offered the descriptors to every peer.
//   - Leave returns only when no worker is this process's, and a peer that is not leaving has every
//     mount. A peer says that it is leaving before it asks, so two never rely on each other.
//
// Peer.mu guards the table of mounts and is never held across I/O. Peer.settling comes before it.
package custody
