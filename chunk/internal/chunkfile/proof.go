package chunkfile

import (
	"encoding/binary"
	"hash/crc32"
	"math/bits"
)

// From feature level 17, a footer may have the flag "proof" (bit 6). A Proof then takes the place of
// C, which moves to the last byte of the flags:
//
//	15   1   the binary logarithm of C
//	48   4   Synced
//	52   4   End; Synced <= End <= length, and End is not 0
//	56   4   Sum
//
// Sum is the CRC-32C of the table entries that the blocks from Synced/4096 on would have if the chunk
// ended at End. It is 0 if End equals Synced.
const flagProof = 1 << 6

// Proof tells after a power cut how much of a chunk's length has its data on the disk. The footer
// may get there before the data and its table entries, whose absence looks like a hole. The zero
// value says nothing.
type Proof struct {
	Synced int64  // the bytes before this were durable when the footer was written
	End    int64  // the bytes before this are on the disk if they match Sum
	Sum    uint32 // see Prove
}

// Prove returns the Proof of the bytes from synced to end. last is the entry of the block that holds
// the last of them, computed as if zeros followed.
func (t ChecksumTable) Prove(synced, end int64, last uint32) Proof {
	p := Proof{Synced: synced, End: end}
	if synced == end {
		return p
	}
	first, blocks := synced/BlockSize, BlocksOf(end)
	raw := make([]byte, 0, (blocks-first)*EntrySize)
	for block := first; block < blocks-1; block++ {
		raw = binary.LittleEndian.AppendUint32(raw, t.Entry(block))
	}
	p.Sum = crc32.Checksum(binary.LittleEndian.AppendUint32(raw, last), Castagnoli)
	return p
}

// Covers reports whether a change of the bytes from off to end may invalidate Sum.
func (p Proof) Covers(off, end int64) bool {
	return p.Synced < p.End && off < p.End && end > p.Synced/BlockSize*BlockSize
}

// encode adds the proof, if any, to an encoded footer whose CRC is yet to be computed.
func (p Proof) encode(footer []byte) {
	if p == (Proof{}) {
		return
	}
	le := binary.LittleEndian
	footer[12] |= flagProof
	footer[15] = byte(bits.TrailingZeros64(le.Uint64(footer[48:])))
	le.PutUint32(footer[48:], uint32(p.Synced))
	le.PutUint32(footer[52:], uint32(p.End))
	le.PutUint32(footer[56:], p.Sum)
}

// cutProof undoes encode, and returns the proof.
func cutProof(footer []byte) (Proof, error) {
	if footer[12]&flagProof == 0 {
		return Proof{}, nil
	}
	le := binary.LittleEndian
	p := Proof{Synced: int64(le.Uint32(footer[48:])), End: int64(le.Uint32(footer[52:])), Sum: le.Uint32(footer[56:])}
	le.PutUint64(footer[48:], 1<<footer[15])
	le.PutUint32(footer[56:], 0)
	footer[12], footer[15] = footer[12]&^flagProof, 0
	if length := le.Uint64(footer[40:]); p.End == 0 || p.Synced > p.End || uint64(p.End) > length {
		return Proof{}, Damaged("footer proves %d to %d of %d bytes", p.Synced, p.End, length)
	}
	return p, nil
}
