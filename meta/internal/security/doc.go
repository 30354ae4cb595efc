// Package security is the master's side of authentication: the identities, join tokens and CAs in
// the log, and the operations that change them.
//
// A Keeper lasts as long as the process. It follows the log on every member, keeps the member's own
// certificate current and decides who is admitted. A Service lasts for one term and makes changes.
//
// # Invariants
//
//   - An identity is recognized by its logged key, not only by its certificate, so a stolen CA key
//     cannot impersonate it at a master.
//   - The log holds hashes of token secrets, and CA secrets encrypted for each master that is not
//     revoked. A token's use and the identity that it creates are one log record.
//   - The identity of a removed master is revoked, unless a remaining one uses it (members.go).
//   - The phase only advances, and only when no known peer would be cut off, unless forced.
//   - Every operation may be repeated after an unknown outcome.
//   - A new CA is signed by its predecessor, and renewal needs only the identity's key, so a rotation
//     strands no machine that was off.
//   - A restarted master recovers every change of identities and CAs that it had applied, without a
//     leader (wal.Pinner). So it can renew the certificates that an election needs.
//   - A restore revives no join token, and no identity or CA whose end a chunkserver has stored
//     (revocations.go). Until it is complete, only this master's credentials change identities.
//   - A backup gives a chunkserver no secret, and one that it has altered is refused (restore.go).
//
// # Locks
//
// Service.busy serializes changes and is held across proposals. Keeper.mu is a leaf.
//
// # What blocks
//
// A Service waits for the log, for other masters to answer a handshake, for an export's volume,
// and for chunkservers to store a revocation. Audit records are written in the background.
package security
