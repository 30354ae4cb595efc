package slots

import (
	"iter"
	"math/bits"
)

// Set is a bitmap that reaches to its highest member. The zero Set is empty.
type Set struct {
	words []uint64
	count int
}

// Len returns the number of members.
func (s *Set) Len() int { return s.count }

// Has reports whether n is a member.
func (s *Set) Has(n uint32) bool {
	return int(n/64) < len(s.words) && s.words[n/64]>>(n%64)&1 != 0
}

// Put adds or removes n.
func (s *Set) Put(n uint32, member bool) {
	if s.Has(n) == member {
		return
	}
	s.words = append(s.words, make([]uint64, max(0, int(n/64)+1-len(s.words)))...)
	if s.words[n/64] ^= 1 << (n % 64); member {
		s.count++
	} else {
		s.count--
	}
}

// From returns the first member that is not below n.
func (s *Set) From(n uint32) (member uint32, ok bool) {
	for i, mask := int(n/64), ^uint64(0)<<(n%64); s.count > 0 && i < len(s.words); i, mask = i+1, ^uint64(0) {
		if word := s.words[i] & mask; word != 0 {
			return uint32(i*64 + bits.TrailingZeros64(word)), true
		}
	}
	return 0, false
}

// All yields the members in ascending order.
func (s *Set) All() iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		for i := 0; s.count > 0 && i < len(s.words); i++ {
			for word := s.words[i]; word != 0; word &= word - 1 {
				if !yield(uint32(i*64 + bits.TrailingZeros64(word))) {
					return
				}
			}
		}
	}
}

// Clear removes all members, and keeps the memory.
func (s *Set) Clear() {
	if s.count > 0 {
		clear(s.words)
		s.count = 0
	}
}
