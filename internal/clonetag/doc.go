// Package clonetag defines the tag of a chunk that was cloned for a write to a shared one.
//
// The clone has an id that an older backup of the master does not know, and the original may have
// been deleted since. So the master logs which part of which file the clone is for, and every
// replica and shard of it stores that too. Package meta/internal/reconcile uses it in a restore.
//
// The package has no state and no locks.
package clonetag
