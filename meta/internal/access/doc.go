// Package access confines a client to its export: a volume, read-only, or with root squashed. It
// also decides which chunk tokens a reply carries. Roles are checked before a call gets here.
//
// # Invariants
//
//   - Every request of a restricted caller passes through Confine, with the rule in the row of
//     its RPC (package meta). Streams use ConfineHello, ConfineReturned and CheckChange.
//   - An inode outside the export is indistinguishable from one that does not exist: Confine
//     replaces both by a number that no inode can have, and handlers never see the original.
//   - An inode never leaves a volume, so a verdict of Confine stays true while the request waits.
//   - A caller holds an exclusive lease, or is given a write token, only where MayWrite holds. A
//     change by another client recalls the lease first, so no cached write is refused later.
//
// The package has no state and no locks. Methods that take the state run inside store.Read.
package access
