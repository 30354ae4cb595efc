package mapped

import (
	"slices"

	"github.com/distrifs/distrifs/internal/succession"
)

// Export returns the newest base of each page of a file. The result shares the table's memory.
func (t *Table) Export(node uint64) (b succession.Bases) {
	t.with(node, func(f *file) {
		b = succession.Bases{Copies: map[uint64][]byte{}, Sums: map[uint64][]uint32{}, Lost: f.lost}
		for _, g := range slices.Concat([]*generation{&f.retired}, f.generations) {
			for block, sums := range g.sums {
				if b.Sums[block] == nil {
					b.Sums[block] = make([]uint32, sumsPerBlock)
				}
				for i, sum := range sums {
					if sum != noSum {
						b.Sums[block][i] = sum
						delete(b.Copies, block*sumsPerBlock+uint64(i))
					}
				}
			}
			for index, page := range g.copies {
				b.Copies[index] = page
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
			for i, sum := range sums {
				t.setSum(g, block*sumsPerBlock+uint64(i), sum)
			}
		}
		f.generations, f.lost = append(f.generations, g), b.Lost
		f.copies, t.copies = f.copies+len(g.copies), t.copies+len(g.copies)
	})
}
