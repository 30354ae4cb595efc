// Package erasure cuts a chunk into Reed-Solomon shards, and reads it back from any k of them.
//
// # Format
//
// A chunk of some length has k data shards and m parity shards, numbered from 0, data shards first.
//
// The chunk is cut into cells, of which only the last may be short. Cell c is stored in data shard
// c mod k at offset (c div k) * cell size. The k cells at one offset are a stripe. A data shard ends
// with its last cell, and may be empty. A parity shard is as long as shard 0.
//
// In matrix 1, the only one so far, byte x of parity shard i is the sum over all data shards j of
//
//	shard[j][x] / (i xor j)
//
// in GF(2^8) with the polynomial 0x11d, where bytes after the end of a shard count as zero. That is
// a Cauchy matrix, so any k shards determine the others. Zeros have zeros as parity, so a hole that
// spans a stripe is a hole in all shards.
//
// The checksum of a shard is the XXH64, with seed 0, of the CRC-32Cs of its 4 KiB blocks as
// little-endian 32-bit words. A short last block is not padded. The data plane verifies these CRCs
// anyway, so the checksum costs no further pass over the data. A stored shard ends with a trailer,
// which trailer.go specifies.
//
// # Invariants
//
//   - Only bytes that a Source delivered for this read, or padding that was cleared for it, enter
//     a decoder. Buffers are reused and hold anything.
//   - No request to a Source outlives the call that made it.
//
// The package has no locks of its own.
package erasure
