package chunkfile

import (
	"encoding/binary"
	"hash/crc32"
	"math"
	"math/bits"
	"slices"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/changes"
)

// From feature level 17, a footer may have the flag "history" (bit 7), and then holds a
// changes.History. In format 1 that follows the place of the tag, in the footer's sector, and is
// rewritten together with both:
//
//	 92  28   the encoded history
//	120   4   CRC-32C of it
//
// A compact file has only the 64 bytes. Its version and length stay where they are, but it shortens
// the proof, and leaves the cluster's half of the UUID to the file's name:
//
//	13   1   the low byte of From
//	15   1   bits 0 to 3: the binary logarithm of C, less 20; bits 4 to 7: bits 8 to 11 of From
//	16   8   bits 0 to 61: the highest stamp; bits 62 and 63: 0 if that is Extended, 1 if
//	         Overwritten, 2 if Earlier
//	48   2   Synced of the proof, or 0
//	50   2   End of the proof, or 0
//	52   4   bits 0 to 27: the next two stamps in that cyclic order; then bits 12 to 15 of From
//	56   4   Sum of the proof, or 0
//
// In 14 bits, 0 stands for 0, and 1 + 512 e + m for the stamp that is m * 2^e below the highest. That
// may round a stamp up, which is safe.
const (
	flagHistory = 1 << 7

	historyAt = FooterUsed + TagSize
	// FooterRewritten is the most that Footer.Encode fills.
	FooterRewritten = historyAt + changes.Size + 4

	stampBits       = 62
	mantissaBits    = 9
	codeBits        = 14
	maxCode         = 1<<codeBits - 1
	minCapacityBits = 20
)

// addHistory completes a footer whose CRC is yet to be computed, and returns its length.
func (f *Footer) addHistory(footer []byte) int {
	if f.History == (changes.History{}) {
		return FooterUsed
	}
	if footer[12] |= flagHistory; f.Compact != 0 {
		f.pack(footer)
		return FooterUsed
	}
	encoded := f.History.Append(footer[historyAt:historyAt])
	binary.LittleEndian.AppendUint32(encoded, crc32.Checksum(encoded, Castagnoli))
	return FooterRewritten
}

func (f *Footer) pack(footer []byte) {
	le, h := binary.LittleEndian, f.History
	stamps, last := []changes.Stamp{h.Extended, h.Overwritten, h.Earlier}, h.Last()
	first := slices.Index(stamps, last)
	from := min(h.From, math.MaxUint16)
	footer[13], footer[15] = byte(from), byte(from>>8<<4)|byte(bits.TrailingZeros64(uint64(f.Capacity))-minCapacityBits)
	le.PutUint64(footer[16:], uint64(first)<<stampBits|uint64(last))
	le.PutUint16(footer[48:], uint16(f.Proof.Synced))
	le.PutUint16(footer[50:], uint16(f.Proof.End))
	word := from >> 12 << (2 * codeBits)
	for i := range 2 {
		if stamp := stamps[(first+1+i)%len(stamps)]; stamp != 0 {
			exponent := max(0, bits.Len64(uint64(last-stamp))-mantissaBits)
			code := 1 + uint64(exponent)<<mantissaBits + uint64(last-stamp)>>exponent
			word |= uint32(min(code, maxCode)) << (i * codeBits)
		}
	}
	le.PutUint32(footer[52:], word)
}

// Names reports whether the footer belongs to a chunk, as far as it tells.
func (f *Footer) Names(chunk uuid.UUID) bool {
	if f.Compact != 0 && f.History != (changes.History{}) {
		return [8]byte(f.Chunk[8:]) == [8]byte(chunk[8:])
	}
	return f.Chunk == chunk
}

// cutHistory removes the history, if any, from the start of a footer page, and returns it.
func cutHistory(footer *[FooterRewritten]byte, compact Compact) (h changes.History, err error) {
	if footer[12]&flagHistory == 0 {
		return h, nil
	}
	if footer[12] &^= flagHistory; compact != 0 {
		h = unpack(footer[:])
	} else {
		encoded, sum := footer[historyAt:][:changes.Size], footer[historyAt+changes.Size:]
		if crc32.Checksum(encoded, Castagnoli) == binary.LittleEndian.Uint32(sum) {
			h = changes.Decode(encoded)
		}
		clear(footer[historyAt:])
	}
	if h.Last() == 0 || h.Last() > changes.MaxStamp {
		return h, Damaged("footer has an invalid history")
	}
	return h, nil
}

// unpack undoes pack, but for the cluster's half of the UUID.
func unpack(footer []byte) (h changes.History) {
	le, packed := binary.LittleEndian, [FooterUsed]byte(footer)
	stamps := []*changes.Stamp{&h.Extended, &h.Overwritten, &h.Earlier}
	first, last := int(le.Uint64(packed[16:])>>stampBits), le.Uint64(packed[16:])&changes.MaxStamp
	word := le.Uint32(packed[52:])
	*stamps[first%len(stamps)] = changes.Stamp(last)
	h.From = word>>(2*codeBits)<<12 | uint32(packed[15]>>4)<<8 | uint32(packed[13])
	for i := range 2 {
		if code := uint64(word >> (i * codeBits) & maxCode); code != 0 {
			distance := (code - 1) % (1 << mantissaBits) << ((code - 1) >> mantissaBits)
			*stamps[(first+1+i)%len(stamps)] = changes.Stamp(last - min(last, distance))
		}
	}
	footer[13], footer[15] = 0, packed[15]&0xf+minCapacityBits
	clear(footer[16:24])
	if footer[12]&flagProof == 0 {
		le.PutUint64(footer[48:], 1<<footer[15])
		footer[15] = 0
	} else {
		le.PutUint32(footer[48:], uint32(le.Uint16(packed[48:])))
		le.PutUint32(footer[52:], uint32(le.Uint16(packed[50:])))
	}
	return h
}
