// Package mirror serves the master's side of mirrors between clusters: their records, and the
// lookups in snapshots that a round needs. The copying is done by a client (internal/tools/mirror).
// Package state stores the records, and package snapshot holds the pins and the locks of volumes.
//
// # Invariants
//
//   - Only a caller that may manage volumes changes a record, pins a snapshot or looks into one.
//     Any caller may learn the numbers, but not the names, of the files that have lost data.
//   - Update never changes the role of a record, so that every change of a role is audited.
//   - A reply names a bounded number of paths and writers.
//
// The package has no locks. Its methods wait for recalls and for the log, except for Describe.
package mirror
