// Package dial makes all outgoing TCP connections, so that a slow or dead name server stops none
// that worked before.
//
// Each connection starts a lookup or joins the running one, which no caller's deadline ends. Unless
// that succeeds promptly, the connection uses the last good answer. Without one, it asks the
// fallbacks, which are the masters, and then goes on waiting. The addresses of a name are
// raced, and one that accepts connections but stays silent loses to one that responds.
//
// Invariants:
//   - Only a good answer replaces a good answer. Even "no such host" does not, because a secondary
//     name server may not know private names.
//   - An address is only a hint. TLS and the IDs of cluster and node identify the peer.
//   - The answers of fallbacks are not kept, so they cannot outlast a change of address.
//
// The answers belong to the process. Resolver.mu is a leaf and is not held across I/O.
package dial
