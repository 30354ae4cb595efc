package erasure

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"

	"github.com/distrifs/distrifs/proto"
)

// Checksums computes the checksums of a chunk's shards from the CRC-32Cs of their blocks, which
// must be added in order. Calls for different shards may be concurrent.
type Checksums struct {
	layout  Layout
	digests []xxhash.Digest
}

// Checksums starts with all shards empty.
func (l Layout) Checksums() *Checksums {
	c := &Checksums{l, make([]xxhash.Digest, l.Shards())}
	for shard := range c.digests {
		c.digests[shard].Reset()
	}
	return c
}

// Add appends blocks to a shard.
func (c *Checksums) Add(shard int, blocks []uint32) {
	var word [4]byte
	for _, crc := range blocks {
		binary.LittleEndian.PutUint32(word[:], crc)
		_, _ = c.digests[shard].Write(word[:]) // never fails
	}
}

// AddChunk appends the chunk's blocks from off, a block boundary, to their data shards.
func (c *Checksums) AddChunk(off int64, blocks []uint32) {
	for part := range c.layout.Parts(off, off+int64(len(blocks))*proto.BlockSize) {
		n := part.Length / proto.BlockSize
		c.Add(part.Shard, blocks[:n])
		blocks = blocks[n:]
	}
}

// Sum returns a shard's checksum so far.
func (c *Checksums) Sum(shard int) uint64 { return c.digests[shard].Sum64() }
