// Package setup implements 'distrifs setup', which takes the steps of "Setting up by hand" in
// docs/PACKAGES.md.
//
// A run inspects the host and the cluster, lists the steps that are missing, and only then takes
// them. It keeps no state of its own, so a second run continues after a failure, and also a set-up
// that was begun by hand.
//
// Invariants:
//   - Only a step changes anything. A failed check and a dry run leave the token usable.
//   - Settings files and fstab are only appended to, and an existing setting is never overridden.
//   - A cluster is created only on a host with no trace of another.
//   - The token's role bounds what the host becomes. An administrator's host creates the tokens for
//     its other identities itself, so the master needs no further kind of token.
//
// A lock file keeps two runs on one host apart.
package setup
