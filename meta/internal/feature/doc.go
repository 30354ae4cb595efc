// Package feature manages the cluster's feature level, which decides what formats and messages may
// be used.
//
// # Invariants
//
//   - The level is logged, and only rises.
//   - A term serves at proto.OldestLevel or above. Migrate raises older stored data to that.
//   - An operator raises it further, and only when every peer is known to support the new level. An
//     upgrade can be rolled back until then.
//
// Levels.mu is a leaf. Init, Migrate and Raise wait for the log.
package feature
