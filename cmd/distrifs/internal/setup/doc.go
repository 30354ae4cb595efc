// Package setup implements 'distrifs setup', which takes the steps of "Setting up by hand" in
// docs/PACKAGES.md, or undoes them.
//
// A run inspects the host and the cluster, lists the steps that are missing, and only then takes
// them. A second run continues after a failure, and also a set-up that was begun by hand. The only
// state of its own is the mark of an unfinished undo.
//
// Invariants:
//   - Only a step changes anything. A failed check and a dry run leave the token usable.
//   - Except by an undo, settings files and fstab are only appended to, and no setting is overridden.
//   - An undo deletes only files whose names DistriFS chooses. It erases data only if the cluster has
//     shown that it does without this host or has no other, or if told that all hosts are undone.
//   - A cluster is created only on a host with no trace of another.
//   - The token's role bounds what the host becomes. An administrator's host creates the tokens for
//     its other identities itself, so the master needs no further kind of token.
//
// A lock file keeps two runs on one host apart.
package setup
