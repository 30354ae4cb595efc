package blockset

import (
	"slices"
	"sort"

	"github.com/distrifs/distrifs/proto"
)

const (
	// MaxRuns is the most runs that a stored or transmitted set has.
	MaxRuns = 1 << 14
	// Limit is the number of blocks in the largest file.
	Limit = 1 << 63 / proto.BlockSize
	// Units is the number of st_blocks units in a block.
	Units = proto.BlockSize / 512
)

// Run is the blocks from Start up to but excluding End. It is empty unless Start < End.
type Run struct{ Start, End uint64 }

// Covering returns the blocks that the bytes from off to end touch.
func Covering(off, end uint64) Run {
	if off >= end {
		return Run{}
	}
	return Run{off / proto.BlockSize, roundUp(end)}
}

// Within returns the blocks that lie wholly in the bytes from off to end.
func Within(off, end uint64) Run { return Run{roundUp(off), end / proto.BlockSize} }

// Beyond returns the blocks that a file of this size does not reach.
func Beyond(size uint64) Run { return Run{roundUp(size), Limit} }

func roundUp(bytes uint64) uint64 { return (bytes + proto.BlockSize - 1) / proto.BlockSize }

// Set is a set of blocks. Nil is the empty set.
type Set []Run

// Of returns the set of one run.
func Of(r Run) Set { return Set(nil).Add(r) }

// Count returns the number of blocks.
func (s Set) Count() (blocks uint64) {
	for _, r := range s {
		blocks += r.End - r.Start
	}
	return blocks
}

// from returns the runs that end after a block.
func (s Set) from(block uint64) Set {
	if len(s) == 0 || s[0].End > block {
		return s
	}
	return s[sort.Search(len(s), func(k int) bool { return s[k].End > block }):]
}

// Contains reports whether the set has all blocks of a run that is not empty.
func (s Set) Contains(r Run) bool {
	s = s.from(r.Start)
	return len(s) > 0 && s[0].Start <= r.Start && r.End <= s[0].End
}

// Overlaps reports whether the set has any block of a run that is not empty.
func (s Set) Overlaps(r Run) bool {
	s = s.from(r.Start)
	return len(s) > 0 && s[0].Start < r.End
}

// Add inserts a run in place and returns the set, as append does.
func (s Set) Add(r Run) Set {
	if r.Start >= r.End {
		return s
	}
	n := len(s)
	if n == 0 || s[n-1].End < r.Start {
		return append(s, r)
	}
	first := n - 1
	if r.Start < s[first].Start {
		first = sort.Search(n, func(k int) bool { return s[k].End >= r.Start })
	}
	end := first
	for ; end < n && s[end].Start <= r.End; end++ {
		r = Run{min(r.Start, s[end].Start), max(r.End, s[end].End)}
	}
	return slices.Replace(s, first, end, r)
}

// Union returns the blocks of either set.
func (s Set) Union(other Set) Set {
	if len(other) == 0 {
		return s
	}
	union := make(Set, 0, len(s)+len(other))
	if len(other) == 1 { // copying is much faster than merging
		return append(union, s...).Add(other[0])
	}
	for len(s) > 0 || len(other) > 0 {
		if len(s) == 0 || len(other) > 0 && other[0].Start < s[0].Start {
			s, other = other, s
		}
		union, s = union.Add(s[0]), s[1:]
	}
	return union
}

// Minus returns the blocks that other lacks, in new memory.
func (s Set) Minus(other Set) (rest Set) {
	s.eachMissing(other, func(r Run) { rest = append(rest, r) })
	return rest
}

// CountMinus is Minus(other).Count() without allocating.
func (s Set) CountMinus(other Set) (blocks uint64) {
	s.eachMissing(other, func(r Run) { blocks += r.End - r.Start })
	return blocks
}

func (s Set) eachMissing(other Set, yield func(Run)) {
	for _, r := range s {
		for r.Start < r.End {
			if other = other.from(r.Start); len(other) == 0 || other[0].Start >= r.End {
				yield(r)
				break
			}
			if other[0].Start > r.Start {
				yield(Run{r.Start, other[0].Start})
			}
			r.Start = other[0].End
		}
	}
}

// Without returns the blocks outside a run, in new memory.
func (s Set) Without(r Run) Set {
	if r.Start >= r.End {
		return slices.Clone(s)
	}
	return s.Minus(Set{r})
}

// Moved returns the blocks within a run, shifted so that the run starts at block to.
func (s Set) Moved(r Run, to uint64) (moved Set) {
	for _, part := range s.from(r.Start) {
		if max(part.Start, r.Start) >= r.End {
			break
		}
		moved = moved.Add(Run{max(part.Start, r.Start) - r.Start + to, min(part.End, r.End) - r.Start + to})
	}
	return moved
}

// Bounded returns a superset with at most MaxRuns runs, made by filling the smallest gaps. It leaves
// room for more runs, so that a growing set is not sorted at each change.
func (s Set) Bounded() Set {
	const target = MaxRuns - MaxRuns/16
	if len(s) <= MaxRuns {
		return s
	}
	gaps := make([]uint64, len(s)-1)
	for k := range gaps {
		gaps[k] = s[k+1].Start - s[k].End
	}
	slices.Sort(gaps)
	filled := gaps[:len(s)-target]
	largest := filled[len(filled)-1]
	ties := len(filled) - slices.Index(filled, largest)
	bounded := append(make(Set, 0, target), s[0])
	for _, r := range s[1:] {
		last := &bounded[len(bounded)-1]
		switch gap := r.Start - last.End; {
		case gap < largest:
			last.End = r.End
		case gap == largest && ties > 0:
			last.End, ties = r.End, ties-1
		default:
			bounded = append(bounded, r)
		}
	}
	return bounded
}

// Implied returns the block map of a file that has none stored, if its attributes determine it: the
// file has no chunks, or lacks none. chunkBlocks is st_blocks with every chunk counted whole.
func Implied(size, chunkBlocks uint64) (r Run, ok bool) {
	if chunkBlocks == 0 {
		return Run{}, true
	}
	r = Covering(0, size)
	return r, r.End*Units == chunkBlocks
}

// Blocks returns st_blocks of a file with this block map stored. That is at least one block, because
// the file may have data that the map lacks, and tar takes a file without blocks for one hole.
func (s Set) Blocks() uint64 { return max(s.Count(), 1) * Units }

// Used is Blocks, or 0 if the map is implied and need not be stored.
func (s Set) Used(size, chunkBlocks uint64) uint64 {
	if r, ok := Implied(size, chunkBlocks); ok && (len(s) == 0 && r == Run{} || len(s) == 1 && s[0] == r) {
		return 0
	}
	return s.Blocks()
}
