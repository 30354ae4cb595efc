package mapped

import (
	"bytes"
	"cmp"
	"hash/crc32"
	"iter"
	"os"
	"slices"
	"sync"

	"github.com/cespare/xxhash/v2"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/invariant"
	"github.com/distrifs/distrifs/internal/succession"
)

// Limits of a Table.
const (
	maxCopyBytes    = 64 << 20
	reserveBytes    = 8 << 20  // of those, for the pages of writes that wait for a lease
	maxRenewedBytes = 48 << 20 // up to this, partly written pages get copies, so that each is read only once
	smallFileBytes  = 1 << 20  // larger files get no copies once MaxFileBytes are in use
	maxGenerations  = 16       // per file, before dropped ones are retired
	sumsPerBlock    = succession.SumsPerBlock
	maxSumBlocks    = 32768 // of 4 KiB each, for 64 GiB of pages
)

// MaxFileBytes is how much of one file can have copies without overflow memory.
const MaxFileBytes = maxCopyBytes / 2

// A sum has a hash of the page in its high half, because different pages often share a CRC-32C. The
// low half has that CRC, which a restart into 0.5.0 needs, but at least minCRC.
const (
	noSum  = 0
	minCRC = 2 // for 0.5.0, 1 matches no page
)

var (
	pageSize   = uint64(os.Getpagesize())
	maxCopies  = maxCopyBytes / int(pageSize)
	zeroPage   = make([]byte, pageSize)
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// Table holds the bases of all files, by node. Its zero value is ready to use.
type Table struct {
	// Limit, if not 0, lowers the bytes that copies may take outside the reserve.
	Limit int
	// MayOverflow, if set, reports whether overflow memory may grow to so many bytes.
	MayOverflow func(bytes int64) bool

	mu             sync.Mutex
	files          map[uint64]*file
	copies, blocks int
	segments       int    // of overflow memory
	order          uint64 // of the newest generation

	// These have the memory of the copies and the sums, as far as they can. They may be nil.
	records, sumRecords *succession.Table
}

type file struct {
	node        uint64
	handles     int
	copies      int
	generations []*generation // oldest first
	retired     generation    // the checksums of older ones
	lost        bool          // pages without a base are from before a crash
}

// generation is the pages that the kernel got under one lease, between two drops.
type generation struct {
	lease    client.LeaseGeneration    // 0: its pages must be merged under any lease
	order    uint64                    // among generations; 0 for the retired one
	copies   map[uint64][]byte         // by page index
	records  map[uint64]succession.Ref // of the copies outside overflow
	overflow overflow
	written  map[uint64][]byte // some of the copies, with buffered writes that their pages may lack
	saved    map[uint64]bool   // the copies that Save made, which may have writes that their pages lack
	sums     map[uint64]sumBlock
	holds    int  // by write-backs in progress
	sealed   bool // a drop has begun
	dropped  bool // and ended
}

type sumBlock struct {
	values []uint64
	record succession.Ref
}

// base is what is known of one page. gen is nil if that is nothing.
type base struct {
	gen     *generation
	copy    []byte
	written []byte  // see generation; the same slice as copy if there are no such writes
	sum     *uint64 // if there is a copy too, that counts
	doubted bool    // it is merged under any lease
}

// Open counts a handle that can be mapped for writing. For the first one, the caller must drop the
// pages that the kernel has already.
func (t *Table) Open(node uint64) (first bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.files == nil {
		t.files = map[uint64]*file{}
	}
	if t.files[node] == nil {
		t.files[node] = &file{node: node}
	}
	t.files[node].handles++
	return t.files[node].handles == 1
}

// Close ends an Open.
func (t *Table) Close(node uint64) {
	t.with(node, func(f *file) {
		if f.handles--; f.handles == 0 {
			for _, g := range append(f.generations, &f.retired) {
				t.free(f, g)
			}
			delete(t.files, node)
		}
	})
}

// Writable reports whether a file's pages may be dirty.
func (t *Table) Writable(node uint64) (is bool) {
	t.with(node, func(*file) { is = true })
	return is
}

func (t *Table) with(node uint64, fn func(*file)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if f := t.files[node]; f != nil {
		fn(f)
		if invariant.Enabled() {
			t.check(f)
		}
	}
}

func (t *Table) free(f *file, g *generation) {
	f.copies, t.copies, t.blocks = f.copies-len(g.records), t.copies-len(g.records), t.blocks-len(g.sums)
	t.freeOverflow(&g.overflow)
	for _, r := range g.records {
		t.records.Free(r)
	}
	for _, block := range g.sums {
		t.sumRecords.Free(block.record)
	}
	g.copies, g.records, g.written, g.saved, g.sums = nil, nil, nil, nil, nil
}

// BeginDrop is called before all pages of a file are dropped, and completed after that.
func (t *Table) BeginDrop(node uint64) (completed func()) {
	var older, dropped []*generation
	t.with(node, func(f *file) {
		older = slices.Clone(f.generations)
		for _, g := range older {
			if g.sealed = true; g.dropped {
				dropped = append(dropped, g)
			}
		}
	})
	return func() {
		t.with(node, func(f *file) {
			for _, g := range older {
				g.dropped = true
			}
			t.retire(f, dropped)
		})
	}
}

// retire reduces the oldest generations to checksums, as far as they are among dropped and room is
// short. Only an overflow frees those.
func (t *Table) retire(f *file, dropped []*generation) {
	overflows := t.blocks > maxSumBlocks
	for overflows || t.segments > 0 || t.copies > maxCopies/4 || len(f.generations) > maxGenerations {
		if len(f.generations) == 0 || f.generations[0].holds > 0 || !slices.Contains(dropped, f.generations[0]) {
			break
		}
		g := f.generations[0]
		for index, sum := range g.allSums {
			t.setSum(f, &f.retired, index, sum)
		}
		for index, page := range g.copies {
			t.setSum(f, &f.retired, index, sumOf(page))
		}
		t.free(f, g)
		f.generations = slices.Delete(f.generations, 0, 1)
	}
	if overflows && f.retired.holds == 0 {
		t.free(f, &f.retired)
	}
}

// Hold keeps the bases of a write-back's pages until release is called.
func (t *Table) Hold(node, off uint64, data []byte) (release func()) {
	var held []*generation
	t.with(node, func(f *file) {
		for at := range byPage(off, data) {
			if g := f.find(at).gen; g != nil {
				g.holds++
				held = append(held, g)
			}
		}
	})
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		for _, g := range held {
			g.holds--
		}
	}
}

// Fill records whole pages that the kernel is about to get under a lease. Unless that is exclusive,
// each needs a copy; if there is no room, Fill returns false and the kernel must not keep them.
func (t *Table) Fill(node, off uint64, data []byte, lease client.LeaseGeneration, exclusive bool) (ok bool) {
	ok = true
	t.with(node, func(f *file) {
		pages := len(data) / int(pageSize)
		if ok = exclusive || t.hasRoom(f, pages); ok {
			for at, page := range byPage(off, data) {
				t.set(f, at, page, lease, false)
				if !exclusive && invariant.Enabled() {
					checkCopied(f, at)
				}
			}
		}
	})
	return ok
}

// Crowded reports whether Fill would give so many bytes only checksums.
func (t *Table) Crowded(node uint64, size int) (is bool) {
	t.with(node, func(f *file) { is = !t.hasRoom(f, size/int(pageSize)) })
	return is
}

// Overflows reports whether the checksums exceed their limit, so that the caller should drop pages.
func (t *Table) Overflows() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.blocks > maxSumBlocks
}

func (t *Table) hasRoom(f *file, pages int) bool {
	limit := cmp.Or(t.Limit, maxCopyBytes-reserveBytes)
	if (f.copies+pages)*int(pageSize) > smallFileBytes && !t.fits(pages, MaxFileBytes) {
		return false
	}
	return t.fits(pages, limit)
}

func (t *Table) fits(pages, limit int) bool { return (t.copies+pages)*int(pageSize) <= limit }

// current returns the generation of the pages that the kernel gets now.
func (t *Table) current(f *file, lease client.LeaseGeneration) *generation {
	if n := len(f.generations); n == 0 || f.generations[n-1].lease != lease || f.generations[n-1].sealed {
		t.order++
		f.generations = append(f.generations, &generation{lease: lease, order: t.order, copies: map[uint64][]byte{}})
	}
	return f.generations[len(f.generations)-1]
}

// supersede precedes a new base of a page in g.
func (t *Table) supersede(f *file, g *generation, off uint64) {
	index := off / pageSize
	if older := f.find(off).gen; older != nil {
		delete(older.saved, index)
		if delete(older.written, index); older != g {
			t.records.Set(older.records[index], succession.BasePage, 0)
		}
	}
}

// set records a whole page, and reports whether it has a copy outside the reserve.
func (t *Table) set(f *file, off uint64, page []byte, lease client.LeaseGeneration, useReserve bool) (copied bool) {
	g, index := t.current(f, lease), off/pageSize
	t.supersede(f, g, off)
	switch {
	case g.copies[index] != nil:
		copy(g.copies[index], page)
		g.find(index).resum()
	case t.hasRoom(f, 1):
		t.addCopy(f, g, index, page)
	case useReserve && t.fits(1, maxCopyBytes):
		t.addCopy(f, g, index, page)
		return false
	default:
		t.setSum(f, g, index, sumOf(page))
		return false
	}
	return true
}

func (t *Table) setSum(f *file, g *generation, index, sum uint64) {
	if g.sums[index/sumsPerBlock].values == nil {
		t.addSums(f, g, index/sumsPerBlock)
	}
	g.sums[index/sumsPerBlock].values[index%sumsPerBlock] = sum
}

// allSums yields the sums by page index.
func (g *generation) allSums(yield func(index, sum uint64) bool) {
	for number, block := range g.sums {
		for i, sum := range block.values {
			if sum != noSum && !yield(number*sumsPerBlock+uint64(i), sum) {
				return
			}
		}
	}
}

// sumOf returns the checksum of a page that holds data and then zeros.
func sumOf(data []byte) uint64 {
	if len(data) < len(zeroPage) {
		data = slices.Concat(data, zeroPage[len(data):])
	}
	return max(xxhash.Sum64(data)>>32, 1)<<32 | uint64(max(crc32.Checksum(data, castagnoli), minCRC))
}

// matches reports whether a page has this sum. One that 0.5.0 took over from 0.3.0 has no hash.
func matches(sum uint64, page []byte) bool {
	actual := sumOf(page)
	return sum == actual || sum == uint64(uint32(actual))
}

func (f *file) find(off uint64) base {
	for _, g := range slices.Backward(f.generations) {
		if b := g.find(off / pageSize); b.gen != nil {
			return b
		}
	}
	return f.retired.find(off / pageSize)
}

func (g *generation) find(index uint64) base {
	b := base{gen: g, copy: g.copies[index], written: g.written[index]}
	if b.doubted = b.written != nil; !b.doubted {
		b.written = b.copy
	}
	if sums := g.sums[index/sumsPerBlock].values; sums != nil && sums[index%sumsPerBlock] != noSum {
		b.sum = &sums[index%sumsPerBlock]
	} else if b.copy == nil {
		return base{}
	}
	return b
}

func (b base) onlySum() bool { return b.sum != nil && b.copy == nil }

// resum follows a change of the copy. A successor gets only the sum of a copy in overflow memory.
func (b base) resum() {
	if b.sum != nil && b.copy != nil {
		*b.sum = sumOf(b.copy)
	}
}

// isIn reports whether the file, whose page was read under an exclusive lease, has a base that is only a sum.
func (b base) isIn(page []byte, lease client.LeaseGeneration) bool {
	return b.onlySum() && (!b.outlived(lease) || matches(*b.sum, page))
}

func (b base) outlived(lease client.LeaseGeneration) bool {
	return b.gen != nil && (b.gen.lease != lease || lease == 0 || b.doubted)
}

// mayHave records a buffered write to a page with a copy, which the page may or may not have. The page
// is merged under any lease from now on.
func (g *generation) mayHave(off uint64, data []byte) {
	index := off / pageSize
	if g.written == nil {
		g.written = map[uint64][]byte{}
	}
	if g.written[index] == nil {
		g.written[index] = slices.Clone(g.copies[index])
	}
	copy(g.written[index][off%pageSize:], data)
}

// byPage splits data that starts at off at page boundaries.
func byPage(off uint64, data []byte) iter.Seq2[uint64, []byte] {
	return func(yield func(uint64, []byte) bool) {
		for len(data) > 0 {
			n := min(uint64(len(data)), pageSize-off%pageSize)
			if !yield(off, data[:n]) {
				return
			}
			off, data = off+n, data[n:]
		}
	}
}

// Write is a buffered write.
type Write struct {
	Off    uint64
	Data   []byte
	Lease  client.LeaseGeneration
	Reread bool // its pages may have been replaced by ones that lack the data
	Waits  bool // for an exclusive lease, so its pages may take copies from the reserve
}

// Wrote records a buffered write. It reports whether all the pages that it created have copies that
// they may keep.
func (t *Table) Wrote(node uint64, w Write) (copied bool) {
	copied = true
	t.with(node, func(f *file) {
		for at, part := range byPage(w.Off, w.Data) {
			if b := f.find(at); uint64(len(part)) < pageSize || w.Reread && b.copy != nil {
				b.patch(at, part, w.Reread)
			} else {
				copied = t.set(f, at, part, w.Lease, w.Waits && !w.Reread) && copied
			}
		}
	})
	return copied
}

// patch records a write to a part of a page. For one without a copy, Renew does.
func (b base) patch(off uint64, part []byte, reread bool) {
	switch {
	case b.copy != nil && reread:
		b.gen.mayHave(off, part)
	case b.copy != nil:
		copy(b.copy[off%pageSize:], part)
		copy(b.written[off%pageSize:], part)
		b.resum()
	}
}

// Unsaved returns the part of a range from the first to the last page that has only a checksum.
func (t *Table) Unsaved(node uint64, within Range) (r Range) {
	t.with(node, func(f *file) {
		for off := within.Start - within.Start%pageSize; off < within.End; off += pageSize {
			if !f.find(off).onlySum() {
				continue
			}
			if r.End == 0 {
				r.Start = off
			}
			r.End = off + pageSize
		}
	})
	return r
}

// Save replaces checksums with copies from the reserve, for pages that are about to outlive a lease.
// current is whole pages of the file, read under that lease.
func (t *Table) Save(node, off uint64, current []byte, lease client.LeaseGeneration) {
	t.with(node, func(f *file) {
		for at, page := range byPage(off, current) {
			if b := f.find(at); b.isIn(page, lease) && b.gen != &f.retired && t.fits(1, maxCopyBytes) {
				if b.gen.saved == nil {
					b.gen.saved = map[uint64]bool{}
				}
				b.gen.saved[at/pageSize] = true
				t.addCopy(f, b.gen, at/pageSize, page)
			}
		}
	})
}

// NeedsRenewal reports whether a page has only a checksum, and may be cached or is being written back.
func (t *Table) NeedsRenewal(node, off uint64) (needs bool) {
	t.with(node, func(f *file) {
		b := f.find(off)
		needs = b.onlySum() && (b.gen.holds > 0 || !b.gen.dropped && b.gen != &f.retired)
	})
	return needs
}

// Renew precedes Wrote for a part of such a page, whose checksum cannot be patched. current is the file's
// page, read under an exclusive lease. Unless another client has changed it, it gives the new base.
func (t *Table) Renew(node, off uint64, part, current []byte, lease client.LeaseGeneration) {
	t.with(node, func(f *file) {
		if !f.find(off).isIn(current, lease) {
			return
		}
		if g := t.current(f, lease); t.fits(1, cmp.Or(t.Limit, maxRenewedBytes)) {
			t.addCopy(f, g, off/pageSize, current)
		} else {
			copy(current[off%pageSize:], part)
			t.setSum(f, g, off/pageSize, sumOf(current))
		}
	})
}

// WroteBack records that pages are clean again, except those at the offsets in conflicts. inFile is what
// the file has for them after the merge.
func (t *Table) WroteBack(node, off uint64, data, inFile []byte, conflicts []uint64) {
	t.with(node, func(f *file) {
		for at, page := range byPage(off, data) {
			b := f.find(at)
			copy(b.copy, page)
			copy(b.written, page)
			b.resum()
		}
		for at, page := range byPage(off, inFile) {
			if b := f.find(at); b.onlySum() && !slices.Contains(conflicts, at) {
				*b.sum = sumOf(page)
			}
		}
	})
}

// Zeroed records that the kernel zeroes a range of its pages; it drops those that lie wholly within.
func (t *Table) Zeroed(node, start, end uint64) {
	t.with(node, func(f *file) {
		for _, off := range []uint64{start - start%pageSize, end - end%pageSize} {
			b, from, to := f.find(off), max(start, off)-off, min(end-off, pageSize)
			if from < to {
				b.patch(off+from, zeroPage[from:to], false)
			}
		}
	})
}

// NeedMerge reports whether any page of a write-back is from before a lease.
func (t *Table) NeedMerge(node, off uint64, data []byte, lease client.LeaseGeneration) (need bool) {
	t.with(node, func(f *file) {
		for at := range byPage(off, data) {
			b := f.find(at)
			need = need || b.outlived(lease) || b.gen == nil && f.lost
		}
	})
	return need
}

// Range is the bytes of a file from Start up to End.
type Range struct{ Start, End uint64 }

// Merge applies the stores in a write-back to the file's current bytes, which may be fewer. The pages
// may lack this client's writes to the ranges in written. Merge leaves out the pages whose stores it
// cannot tell from another client's changes, and returns their offsets.
func (t *Table) Merge(node, off uint64, data, current []byte, lease client.LeaseGeneration, written []Range) (conflicts []uint64) {
	t.with(node, func(f *file) {
		for at, theirs := range byPage(off, current) {
			ours, end := data[at-off:][:len(theirs)], at+uint64(len(theirs))
			lacks := slices.ContainsFunc(written, func(r Range) bool { return r.Start < end && at < r.End })
			copyWritten := func(to, from []byte) []byte {
				for _, r := range written {
					if start, end := max(r.Start, at), min(r.End, end); start < end {
						copy(to[start-at:end-at], from[start-at:])
					}
				}
				return to
			}
			before := slices.Clone(theirs)
			switch b := f.find(at); {
			case bytes.Equal(ours, theirs): // as when a predecessor has written it, but not its new base
			case b.gen == nil && f.lost:
				conflicts = append(conflicts, at)
			case b.copy != nil && (lacks || b.outlived(lease)):
				for i, c := range ours {
					if c != b.copy[i] && c != b.written[i] {
						theirs[i] = c
					}
				}
				if !b.gen.saved[at/pageSize] {
					continue
				}
			case !b.outlived(lease), b.sum != nil && matches(*b.sum, theirs),
				b.sum != nil && lacks && matches(*b.sum, copyWritten(slices.Clone(theirs), ours)): // the sum lacks them too
				copy(theirs, ours)
			default:
				conflicts = append(conflicts, at)
			}
			copyWritten(theirs, before)
		}
	})
	return conflicts
}
