// Package chunkfile defines the bytes of a chunk's file: the footer, the checksum table, and the
// compact format of small replicas. footer.go, compact.go, proof.go and history.go specify the
// formats.
//
// The package has no state and no locks, and decides nothing about when to write or sync.
package chunkfile
