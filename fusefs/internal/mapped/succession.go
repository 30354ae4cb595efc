package mapped

import (
	"slices"

	"github.com/distrifs/distrifs/internal/succession"
)

// maxExposedBytes bounds each range of PrepareExport, which the caller reads at once.
const maxExposedBytes = 1 << 20

// PrepareExport moves the copies of cached pages out of overflow memory, as far as there is room. It
// returns the cached pages that Export would still give no copy, and whether Save has room for them.
func (t *Table) PrepareExport(node uint64) (exposed []Range, fit bool) {
	var indexes []uint64
	t.with(node, func(f *file) {
		for _, g := range f.generations {
			if !g.dropped {
				indexes = append(indexes, t.prepareExport(f, g)...)
			}
		}
		fit = t.fits(len(indexes), maxCopyBytes-reserveBytes)
	})
	slices.Sort(indexes)
	for _, index := range indexes {
		off := index * pageSize
		if n := len(exposed); n > 0 && exposed[n-1].End == off && off%maxExposedBytes != 0 {
			exposed[n-1].End += pageSize
		} else {
			exposed = append(exposed, Range{off, off + pageSize})
		}
	}
	return exposed, fit
}

func (t *Table) prepareExport(f *file, g *generation) (exposed []uint64) {
	for index, page := range g.copies {
		switch _, recorded := g.records[index]; {
		case recorded || f.find(index*pageSize).gen != g:
		case t.fits(1, maxCopyBytes-reserveBytes):
			t.addCopy(f, g, index, page)
			g.overflow.copies--
		default:
			exposed = append(exposed, index)
		}
	}
	for block, sums := range g.sums {
		for i := range sums {
			if index := block*sumsPerBlock + uint64(i); sums[i] != noSum && f.find(index*pageSize).sum == &sums[i] {
				exposed = append(exposed, index)
			}
		}
	}
	return exposed
}

// Export returns the newest base of each page of a file, sharing the table's memory. Those of dropped
// pages are reduced to checksums, because only a late write-back can need them. So are those in
// overflow memory, which would not fit.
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
				_, fits := g.records[index]
				if b.Copies[index] = page; g.dropped || !fits {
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
		g := &generation{copies: map[uint64][]byte{}, sealed: true}
		for index, page := range b.Copies {
			t.addCopy(f, g, index, page)
		}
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
	})
}

// Keep puts the copies into shared memory from now on. It precedes all other calls.
func (t *Table) Keep(records *succession.Table) { t.records = records }

// addCopy needs t.mu.
func (t *Table) addCopy(f *file, g *generation, index uint64, page []byte) {
	r := t.records.Reserve()
	if r == 0 {
		t.adopt(f, g, index, slices.Clone(page), 0)
		return
	}
	memory := t.records.Bytes(r, succession.BaseBytes)
	copy(memory, page)
	t.records.Set(r, succession.BasePage, index+1)
	t.records.Set(r, succession.Key, f.node)
	t.adopt(f, g, index, memory, r)
}

func (t *Table) adopt(f *file, g *generation, index uint64, page []byte, r succession.Ref) {
	if g.records == nil {
		g.records = map[uint64]succession.Ref{}
	}
	g.copies[index], g.records[index] = page, r
	f.copies, t.copies = f.copies+1, t.copies+1
}

// Recover takes over the copies that a crashed predecessor has left of the open files, as pages that
// have outlived their lease. Pages that had only a checksum are lost.
func (t *Table) Recover() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, f := range t.files {
		f.generations, f.lost = []*generation{{copies: map[uint64][]byte{}, sealed: true}}, true
	}
	for r, node := range t.records.All() {
		if f, page := t.files[node], t.records.Get(r, succession.BasePage); f == nil || page == 0 {
			t.records.Free(r)
		} else {
			t.adopt(f, f.generations[0], page-1, t.records.Bytes(r, succession.BaseBytes), r)
		}
	}
}
