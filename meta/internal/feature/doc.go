// Package feature manages the cluster's feature level, which decides what formats and messages may
// be used. The level is logged and only ever rises, and only when every peer is known to support
// the new one, so that an upgrade can be rolled back until then.
//
// Levels.mu is a leaf. Init and Raise wait for the log.
package feature
