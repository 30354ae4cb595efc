// Package filecopy copies the contents of one file for cp. It uses the files that cp has open,
// because a client without leases pays a round trip for each use of a path.
//
// The package has no state and no locks. A copy waits for its clusters.
package filecopy
