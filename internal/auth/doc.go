// Package auth is how the processes of a secure cluster prove who they are: certificates and their
// CA, the credentials directory, join tokens, TLS on both sides of a connection, chunk tokens and
// the audit log. What an identity may do is decided by its users. docs/SECURITY.md has the model.
//
// # Invariants
//
//   - A Source with credentials never connects in plaintext. The one exception is a master towards
//     other masters in the first phase of a conversion.
//   - A private key never leaves its machine, and an identity keeps its key for life. A CA's secret
//     is stored only encrypted to the masters' keys.
//   - A Gate admits a peer only with a current certificate of a trusted CA of its own cluster, and
//     closes the connection at the first Recheck after that trust, or its owner's consent, has gone.
//     Expiry does not close connections.
//   - A client accepts a server only with a current certificate of a trusted CA of its own cluster.
//     A master also accepts a master that it dials by its logged key.
//   - Peers that have not been admitted occupy a bounded table for a bounded time, and cannot keep
//     others out of it.
//   - A join token's secret is sent only to a master whose CA the token names.
//   - No error or log record contains a key, a secret or a token.
//
// # Locks
//
// Source.mu, Gate.mu, Audit.mu and the mutex of a Conn are leaves, and are not held across I/O other
// than closing a connection.
//
// # What blocks
//
// Handshakes, until their context or HandshakeTimeout ends. Join, renewals and adoption also read
// and write the credentials directory.
package auth
