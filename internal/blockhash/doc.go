// Package blockhash hashes the blocks of a chunk, so that replicas can be compared without sending
// their bytes. The stored CRC-32C cannot do that: it detects accidental damage, but ordinary data
// collides. For example, all blocks that end with the CRC-32C of their other bytes share one.
//
// The package has no state.
package blockhash
