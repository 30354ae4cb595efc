package chunkfile

import "github.com/distrifs/distrifs/internal/blockset"

// From feature level 9, a file of format 1 may have the flag "reserved", which it then keeps. The
// second half of its footer page is then a bitmap of the parts of the chunk that fallocate has
// reserved: their blocks, and their table entries, are allocated whatever they hold.
//
// Bit k%8 of byte k/8 stands for unit k. A unit is a block, or C/16384 bytes if that is more.
//
// The bitmap has no checksum, because it decides only about space, and each bit stands alone: a
// crash may leave any mixture of two versions. The flag is durable before any bit is set.
const (
	ReservationSize = FooterPageSize / 2
	reservationBits = 8 * ReservationSize
)

// ReservationAt returns the offset of the bitmap.
func (l Layout) ReservationAt() int64 { return l.TableAt() - ReservationSize }

// unit returns the blocks that one bit stands for.
func (l Layout) unit() uint64 { return max(1, uint64(l.Blocks())/reservationBits) }

// UnitsCovering rounds a set of the chunk's blocks up to whole units.
func (l Layout) UnitsCovering(blocks blockset.Set) (units blockset.Set) {
	u := l.unit()
	for _, r := range blocks {
		units = units.Add(blockset.Run{Start: r.Start / u * u, End: (r.End + u - 1) / u * u})
	}
	return units
}

// UnitsWithin rounds a set of the chunk's blocks down to whole units.
func (l Layout) UnitsWithin(blocks blockset.Set) (units blockset.Set) {
	u := l.unit()
	for _, r := range blocks {
		units = units.Add(blockset.Run{Start: (r.Start + u - 1) / u * u, End: r.End / u * u})
	}
	return units
}

// EncodeReservation returns the bitmap of a set of whole units within the chunk.
func (l Layout) EncodeReservation(units blockset.Set) []byte {
	bitmap, u := make([]byte, ReservationSize), l.unit()
	for _, r := range units {
		for k := r.Start / u; k < r.End/u; k++ {
			bitmap[k/8] |= 1 << (k % 8)
		}
	}
	return bitmap
}

// DecodeReservation returns the blocks of a bitmap of ReservationSize bytes. It ignores bits beyond
// the chunk.
func (l Layout) DecodeReservation(bitmap []byte) (blocks blockset.Set) {
	u := l.unit()
	for k, n := uint64(0), uint64(l.Blocks())/u; k < n; k++ {
		start := k
		for k < n && bitmap[k/8]>>(k%8)&1 != 0 {
			k++
		}
		blocks = blocks.Add(blockset.Run{Start: start * u, End: k * u})
	}
	return blocks
}
