package mapped

import (
	"cmp"
	"slices"

	"github.com/distrifs/distrifs/internal/succession"
)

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
			for index, sum := range g.allSums {
				setSum(index, sum)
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
		g := t.current(f, 0)
		for index, page := range b.Copies {
			t.addCopy(f, g, index, page)
		}
		for block, sums := range b.Sums {
			for i, crc := range sums {
				sum := uint64(crc)
				if hashes := b.Hashes[block]; i < len(hashes) {
					sum |= uint64(hashes[i]) << 32
				}
				t.setSum(f, g, block*sumsPerBlock+uint64(i), sum)
			}
		}
		g.sealed, f.lost = true, b.Lost
	})
}

// Keep puts the copies and sums into shared memory from now on. It precedes all other calls.
func (t *Table) Keep(store *succession.Store) { t.records, t.sumRecords = store.Bases, store.Sums }

// addSums adds an empty block to a generation. t.mu is held.
func (t *Table) addSums(f *file, g *generation, number uint64) {
	r := t.sumRecords.Reserve()
	if r == 0 {
		t.adoptSums(g, number, sumBlock{values: make([]uint64, sumsPerBlock)})
		return
	}
	values := t.sumRecords.Words(r, succession.SumValues)
	clear(values)
	t.sumRecords.Set(r, succession.SumBlock, number)
	t.sumRecords.Set(r, succession.SumOrder, g.order)
	t.sumRecords.Set(r, succession.Key, f.node)
	t.adoptSums(g, number, sumBlock{values, r})
}

func (t *Table) adoptSums(g *generation, number uint64, block sumBlock) {
	if g.sums == nil {
		g.sums = map[uint64]sumBlock{}
	}
	g.sums[number] = block
	t.blocks++
}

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

// Recover takes over the bases that a crashed predecessor has left of the open files, as pages that have
// outlived their lease.
func (t *Table) Recover() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for r, node := range t.sumRecords.All() {
		order := t.sumRecords.Get(r, succession.SumOrder)
		if t.order = max(t.order, order); t.files[node] == nil {
			t.sumRecords.Free(r)
		} else {
			block := sumBlock{t.sumRecords.Words(r, succession.SumValues), r}
			t.adoptSums(t.files[node].recovered(order), t.sumRecords.Get(r, succession.SumBlock), block)
		}
	}
	t.order++ // a copy is the newest base of its page
	for r, node := range t.records.All() {
		if f, page := t.files[node], t.records.Get(r, succession.BasePage); f == nil || page == 0 {
			t.records.Free(r)
		} else {
			t.adopt(f, f.recovered(t.order), page-1, t.records.Bytes(r, succession.BaseBytes), r)
		}
	}
}

// recovered returns a predecessor's generation, which it adds if need be.
func (f *file) recovered(order uint64) *generation {
	if order == 0 {
		return &f.retired
	}
	i, found := slices.BinarySearchFunc(f.generations, order, func(g *generation, order uint64) int { return cmp.Compare(g.order, order) })
	if !found {
		f.generations = slices.Insert(f.generations, i, &generation{order: order, copies: map[uint64][]byte{}, sealed: true})
	}
	return f.generations[i]
}
