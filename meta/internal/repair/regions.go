package repair

import (
	"math/bits"
	"sync"
)

// The chunk table is examined in regions of this many slots.
const regionSlots = 512

// regionSet is a set of regions with a cursor, so that all members get their turn.
type regionSet struct {
	words  []uint64
	count  int
	cursor uint32
}

func (s *regionSet) has(region uint32) bool {
	return int(region/64) < len(s.words) && s.words[region/64]>>(region%64)&1 != 0
}

func (s *regionSet) put(region uint32, member bool) {
	if s.has(region) == member {
		return
	}
	s.words = append(s.words, make([]uint64, max(0, int(region/64)+1-len(s.words)))...)
	if s.words[region/64] ^= 1 << (region % 64); member {
		s.count++
	} else {
		s.count--
	}
}

func (s *regionSet) addAll(other *regionSet) {
	for region, ok := other.from(0); ok; region, ok = other.from(region + 1) {
		s.put(region, true)
	}
}

// from returns the first member that is not below a region.
func (s *regionSet) from(region uint32) (member uint32, ok bool) {
	for mask := ^uint64(0) << (region % 64); s.count > 0 && int(region/64) < len(s.words); region, mask = region+64, ^uint64(0) {
		if word := s.words[region/64] & mask; word != 0 {
			return region/64*64 + uint32(bits.TrailingZeros64(word)), true
		}
	}
	return 0, false
}

// next returns the member at the cursor and advances that. At the end it returns false, and the
// next call starts over.
func (s *regionSet) next() (region uint32, ok bool) {
	if region, ok = s.from(s.cursor); ok {
		s.cursor = region + 1
	} else {
		s.cursor = 0
	}
	return region, ok
}

// cycle is next that starts over by itself. It returns false if the set is empty.
func (s *regionSet) cycle() (region uint32, ok bool) {
	if region, ok = s.next(); !ok {
		return s.next()
	}
	return region, ok
}

// changes collects the regions in which something has changed. Its mutex is a leaf.
type changes struct {
	mu      sync.Mutex
	regions regionSet
}

func (c *changes) add(slot uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.regions.put(slot/regionSlots, true)
}

func (c *changes) has(region uint32) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.regions.has(region)
}

// moveTo empties the set into another.
func (c *changes) moveTo(set *regionSet) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.regions.count > 0 {
		set.addAll(&c.regions)
		clear(c.regions.words)
		c.regions.count = 0
	}
}
