package footprint

import (
	"cmp"
	"math"
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// MaxRanges bounds each set of a logged footprint.
const MaxRanges = 1 << 10

// Hold is a way in which a session holds an inode.
type Hold uint8

// The holds. Written implies Cached.
const (
	Cached  Hold = iota // under any lease, or open
	Written             // under an exclusive lease or a range lease, or open for writing without leases
	Locked              // by a file lock that the master has granted or queued
	holds
)

// Range is the inode slots from First to Last, both included.
type Range struct{ First, Last uint32 }

// Set is ranges in ascending order, which neither overlap nor touch.
type Set []Range

// Footprint has a set for each Hold. The zero value covers nothing.
type Footprint [holds]Set

// Everything returns the footprint of a session of which nothing is known.
func Everything() Footprint {
	all := Set{{0, math.MaxUint32}}
	return Footprint{all, all, all}
}

// SetOf returns the set of the inodes' slots.
func SetOf(inodes []proto.InodeID) (s Set) {
	slots := make([]uint32, len(inodes))
	for i, ino := range inodes {
		slots[i] = ino.Slot()
	}
	slices.Sort(slots)
	for _, slot := range slots {
		s = s.extend(Range{slot, slot})
	}
	return s
}

// Merge returns the set that some ranges cover. It reorders them.
func Merge(ranges []Range) (s Set) {
	slices.SortFunc(ranges, func(a, b Range) int { return cmp.Compare(a.First, b.First) })
	for _, r := range ranges {
		s = s.extend(r)
	}
	return s
}

// extend appends a range that starts no earlier than the last one. It modifies s.
func (s Set) extend(r Range) Set {
	if last := len(s) - 1; last >= 0 && uint64(r.First) <= uint64(s[last].Last)+1 {
		s[last].Last = max(s[last].Last, r.Last)
		return s
	}
	return append(s, r)
}

// Valid reports whether s is in the form that Set describes, and within MaxRanges.
func (s Set) Valid() bool {
	for i, r := range s {
		if r.First > r.Last || i > 0 && uint64(r.First) <= uint64(s[i-1].Last)+1 {
			return false
		}
	}
	return len(s) <= MaxRanges
}

func (s Set) contains(slot uint32) bool {
	low, high := 0, len(s) // by hand, because every reply with a lease gets here
	for low < high {
		if middle := (low + high) / 2; s[middle].Last < slot {
			low = middle + 1
		} else {
			high = middle
		}
	}
	return low < len(s) && s[low].First <= slot
}

func (s Set) union(other Set) (sum Set) {
	if len(other) == 0 {
		return s
	}
	for len(s)+len(other) > 0 {
		if len(s) == 0 || len(other) > 0 && other[0].First < s[0].First {
			s, other = other, s
		}
		sum, s = sum.extend(s[0]), s[1:]
	}
	return sum
}

// coarsen closes the narrowest gaps, the first among equals, until at most limit ranges are left.
// Log replay depends on this rule.
func (s Set) coarsen(limit int) Set {
	if len(s) <= limit {
		return s
	}
	after := make([]int, len(s)-1) // the index of the range after each gap
	for i := range after {
		after[i] = i + 1
	}
	slices.SortFunc(after, func(a, b int) int {
		return cmp.Or(cmp.Compare(s[a].First-s[a-1].Last, s[b].First-s[b-1].Last), a-b)
	})
	kept := after[len(s)-limit:]
	slices.Sort(kept)
	coarse, start := make(Set, 0, limit), 0
	for _, end := range append(kept, len(s)) {
		coarse, start = append(coarse, Range{s[start].First, s[end-1].Last}), end
	}
	return coarse
}

// Widen adds so many slots before and after each range. It never adds the root, which every path
// starts from.
func (s Set) Widen(before, after uint32) (wide Set) {
	lowest := int64(proto.RootInode.Slot()) + 1
	for _, r := range s {
		first := min(int64(r.First), max(int64(r.First)-int64(before), lowest))
		wide = wide.extend(Range{uint32(first), uint32(min(int64(r.Last)+int64(after), math.MaxUint32))})
	}
	return wide
}

// CoversSnapshots reports whether the session may cache an inode of some snapshot. Those have the
// highest slots.
func (f *Footprint) CoversSnapshots() bool {
	reaches := func(s Set) bool { return len(s) > 0 && proto.InodeID(proto.MakeID(s[len(s)-1].Last, 0)).InSnapshot() }
	return reaches(f[Cached]) || reaches(f[Written])
}

// Covers reports whether the session may hold an inode in that way.
func (f *Footprint) Covers(hold Hold, ino proto.InodeID) bool {
	return f[hold].contains(ino.Slot()) || hold == Cached && f[Written].contains(ino.Slot())
}

// Union returns a footprint that covers both.
func (f Footprint) Union(other Footprint) Footprint {
	for hold := range f {
		f[hold] = f[hold].union(other[hold])
	}
	return f
}

// Coarsen returns a footprint that covers f with at most limit ranges in each set.
func (f Footprint) Coarsen(limit int) Footprint {
	for hold := range f {
		f[hold] = f[hold].coarsen(limit)
	}
	return f
}

// Ranges counts the ranges of all sets.
func (f Footprint) Ranges() int { return len(f[Cached]) + len(f[Written]) + len(f[Locked]) }

// Equal reports whether both have the same sets.
func (f Footprint) Equal(other Footprint) bool {
	return slices.EqualFunc(f[:], other[:], slices.Equal)
}
