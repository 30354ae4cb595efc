package state

import (
	"iter"
	"slices"
)

// A gap is a run of slots that a slab has skipped. It lets tests reach the highest ids and the real
// limits without the memory for the slots before. Its records read as retired ones and share one page.
//
// From format 18, it is one record in the section of inodes or chunks: u8 form 255, u32 count.
type gap struct{ first, count uint32 }

const formGap = 255

// SkipSlots leaves a state at feature level 15 with only so many unused slots for inodes, and as many
// for chunks. It is for tests, and can be called once.
func (s *State) SkipSlots(left uint32) {
	if s.level < 15 || s.inodes.gap.count > 0 {
		panic("state: cannot skip slots")
	}
	s.skipInodes(MaxInodes - left - s.inodes.length)
	s.skipChunks(MaxInodes - left - s.chunks.length)
}

func (t *tables) skipInodes(count uint32) { t.inodes.skip(count, inode{generation: retired}) }
func (t *tables) skipChunks(count uint32) { t.chunks.skip(count, chunk{generation: retired}) }

// skip appends the gap.
func (s *slab[T, P]) skip(count uint32, filler T) {
	s.gap = gap{s.length, count}
	end, perPage := s.length+count, uint32(1)<<s.shift
	page := slices.Repeat([]T{filler}, int(perPage))
	s.pages = slices.Grow(s.pages, int(count/perPage)+2)
	for s.length < end {
		if s.length%perPage != 0 || end-s.length < perPage {
			*s.mut(s.extend()) = filler
			continue
		}
		s.pages, s.length = append(s.pages, page), s.length+perPage
		s.added()
	}
}

// next returns the following slot that is not in the gap.
func (s *slab[T, P]) next(slot uint32) uint32 {
	if slot++; slot-s.gap.first < s.gap.count {
		return s.gap.first + s.gap.count
	}
	return slot
}

// size is the length of a list that has an element for each index.
func (s *slab[T, P]) size() uint32 { return s.length - s.gap.count }

// index numbers the slots without the gap, whose slots get 0.
func (s *slab[T, P]) index(slot uint32) uint32 {
	switch {
	case slot < s.gap.first:
		return slot
	case slot-s.gap.first < s.gap.count:
		return 0
	}
	return slot - s.gap.count
}

// slots yields the slots of a slab until a write fails. It writes the record of the gap itself.
func (w *checkpointWriter) slots(length uint32, g gap) iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		for slot := uint32(1); slot < length && w.err == nil; slot++ {
			if slot == g.first {
				w.u8(formGap)
				w.u32(g.count)
				slot += g.count - 1
			} else if !yield(slot) {
				return
			}
		}
	}
}

// decodeGap checks the record of a gap, which it counts.
func (l *loader) decodeGap(count uint32) {
	l.check(l.level >= 15 && !l.skipped && count > 0 && uint64(l.counted)+uint64(count) < MaxInodes, "a gap out of range")
	l.counted, l.skipped = l.counted+count, true
}
