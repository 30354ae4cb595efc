// Package transfer executes the master's commands that move data between chunkservers: copying and
// resyncing replicas, comparing them, repairing blocks, and encoding, decoding and rebuilding
// erasure-coded chunks.
//
// Every block is verified when it is read from its source (G5), and decoded data gets its name only
// if it matches the checksums that the master logged at encoding. No state outlives a command, so
// each can be repeated. The package has no locks; a semaphore bounds the encoders.
package transfer
