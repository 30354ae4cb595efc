package mapped

import (
	"slices"

	"github.com/distrifs/distrifs/internal/succession"
)

// Export returns the newest base of each page of a file, sharing the table's memory. Those of dropped
// pages are reduced to checksums, because only a late write-back can need them.
func (t *Table) Export(node uint64) (b succession.Bases) {
	setSum := func(index uint64, sum uint64) {
		if b.Sums[index/sumsPerBlock] == nil {
			b.Sums[index/sumsPerBlock] = make([]uint32, sumsPerBlock)
			b.Hashes[index/sumsPerBlock] = make([]uint32, sumsPerBlock)
		}
		b.Sums[index/sumsPerBlock][index%sumsPerBlock] = uint32(sum)
		b.Hashes[index/sumsPerBlock][index%sumsPerBlock] = uint32(sum >> 32)
		delete(b.Copies, index)
	}
	t.with(node, func(f *file) {
		b = succession.Bases{Copies: map[uint64][]byte{}, Sums: map[uint64][]uint32{}, Hashes: map[uint64][]uint32{}, Lost: f.lost}
		for _, g := range slices.Concat([]*generation{&f.retired}, f.generations) {
			for block, sums := range g.sums {
				for i, sum := range sums {
					if sum != noSum {
						setSum(block*sumsPerBlock+uint64(i), sum)
					}
				}
			}
			for index, page := range g.copies {
				if b.Copies[index] = page; g.dropped {
					setSum(index, sumOf(page))
				}
			}
		}
	})
	return b
}

// Import takes over a predecessor's bases of an open file, as pages that have outlived their lease.
func (t *Table) Import(node uint64, b succession.Bases) {
	t.with(node, func(f *file) {
		g := &generation{copies: b.Copies, sealed: true}
		for block, sums := range b.Sums {
			for i, crc := range sums {
				sum := uint64(crc)
				if hashes := b.Hashes[block]; i < len(hashes) {
					sum |= uint64(hashes[i]) << 32
				}
				t.setSum(g, block*sumsPerBlock+uint64(i), sum)
			}
		}
		f.generations, f.lost = append(f.generations, g), b.Lost
		f.copies, t.copies = f.copies+len(g.copies), t.copies+len(g.copies)
	})
}
