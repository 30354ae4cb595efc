// Package dataauth applies the identities of package auth to the data plane. A Dialer connects to
// chunkservers, and a Guard decides what a chunkserver does for each peer.
//
// Invariants:
//
//   - A client or an administrator is served only with a token that the master issued to that
//     identity for the chunk and version. A token to write or sync also names the chain, so such a
//     request enters at the head and is forwarded to no other address.
//   - A chunkserver needs no token, so tokens are not forwarded. A master is not served.
//   - A peer without credentials is served only until the cluster is secure.
//   - A process with credentials never connects in plaintext, except for a chunkserver while the
//     others are joining. A unix socket is authenticated and then used without encryption.
//
// The package has no locks. Dialing and Admit block for a handshake; nothing else blocks.
package dataauth
