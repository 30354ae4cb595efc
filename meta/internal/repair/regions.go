package repair

import (
	"sync"

	"github.com/distrifs/distrifs/meta/internal/slots"
)

// The chunk table is examined in regions of this many slots.
const regionSlots = 512

// regionSet is a set of regions with a cursor, so that all members get their turn.
type regionSet struct {
	slots.Set
	cursor uint32
}

func (s *regionSet) addAll(other *regionSet) {
	for region := range other.All() {
		s.Put(region, true)
	}
}

// next returns the member at the cursor and advances that. At the end it returns false, and the
// next call starts over.
func (s *regionSet) next() (region uint32, ok bool) {
	if region, ok = s.From(s.cursor); ok {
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
	c.regions.Put(slot/regionSlots, true)
}

func (c *changes) has(region uint32) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.regions.Has(region)
}

// moveTo empties the set into another.
func (c *changes) moveTo(set *regionSet) {
	c.mu.Lock()
	defer c.mu.Unlock()
	set.addAll(&c.regions)
	c.regions.Clear()
}
