package pipeline

import (
	"encoding/binary"
	"iter"
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// Pieces is the number of pieces that the block borders cut the n bytes from off
// into: each has a checksum of its own.
func Pieces(off uint64, n int) int {
	if n == 0 {
		return 0
	}
	return int((off+uint64(n)-1)/proto.BlockSize - off/proto.BlockSize + 1)
}

// firstPiece is the length of the first piece of n bytes from off.
func firstPiece(off uint64, n int) int {
	return min(n, proto.BlockSize-int(off%proto.BlockSize))
}

// pieces cuts data, which starts at off, at the block borders.
func pieces(off uint64, data []byte) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for len(data) > 0 {
			n := firstPiece(off, len(data))
			if !yield(data[:n]) {
				return
			}
			data, off = data[n:], off+uint64(n)
		}
	}
}

// AppendSums appends the CRC-32C of each piece of data, which starts at off in its chunk. Who has just written the
// bytes has them in the processor's cache still, where that takes half as long.
func AppendSums(dst []uint32, off uint64, data []byte) []uint32 {
	dst = slices.Grow(dst, Pieces(off, len(data)))
	for piece := range pieces(off, data) {
		dst = append(dst, checksum(piece))
	}
	return dst
}

// appendSums appends the checksum of each piece of data, which starts at off. Those of the first ones may be known.
func appendSums(dst []byte, off uint64, data []byte, known ...uint32) []byte {
	for piece := range pieces(off, data) {
		var sum uint32
		if len(known) > 0 {
			sum, known = known[0], known[1:]
		} else {
			sum = checksum(piece)
		}
		dst = binary.LittleEndian.AppendUint32(dst, sum)
	}
	return dst
}

// badPiece compares data, which starts at off, with the checksums in sums. It
// returns the offset in data of the first piece that differs, or -1.
func badPiece(sums []byte, off uint64, data []byte) int {
	at := 0
	for piece := range pieces(off, data) {
		if checksum(piece) != binary.LittleEndian.Uint32(sums) {
			return at
		}
		sums, at = sums[4:], at+len(piece)
	}
	return -1
}

// decodeSums appends the checksums in raw to dst.
func decodeSums(dst []uint32, raw []byte) []uint32 {
	for ; len(raw) > 0; raw = raw[4:] {
		dst = append(dst, binary.LittleEndian.Uint32(raw))
	}
	return dst
}

// encodeSums appends sums to dst.
func encodeSums(dst []byte, sums []uint32) []byte {
	for _, sum := range sums {
		dst = binary.LittleEndian.AppendUint32(dst, sum)
	}
	return dst
}
