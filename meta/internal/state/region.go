package state

import (
	"encoding/binary"
	"slices"
	"sort"
)

// A region keeps blocks of bytes in pages of 64 KiB. All blocks of a page have one
// size, its class; a page without a block in use changes class. Blocks are named by
// the unit of 8 bytes they begin at.
const (
	pageBytes = 1 << 16
	unitShift = 3
	pageUnits = pageBytes >> unitShift
	// maxBlock is the largest block in bytes; longer contents are chained (blob).
	maxBlock = 4096
)

// ref names a block of a region or an arena; 0 is none.
type ref = uint32

// classUnits are the sizes of blocks in units: every one up to the largest trie
// node (64 children), then in steps that waste at most a third.
var classUnits = func() []int {
	var sizes []int
	for u := 1; u <= 34; u++ {
		sizes = append(sizes, u)
	}
	return append(sizes, 40, 48, 56, 64, 80, 96, 128, 160, 192, 256, 341, 512)
}()

// classOf gives the class for a number of units.
var classOf = func() (table [maxBlock>>unitShift + 1]uint8) {
	for u := range table {
		table[u] = uint8(sort.SearchInts(classUnits, u))
	}
	return table
}()

// page says how the blocks of a page are used. Pages of a class that have a free block
// form a doubly linked list. Free blocks are linked through their first two bytes.
type page struct {
	next, prev uint32 // page number + 1; 0: none
	live       uint16 // blocks in use
	fresh      uint16 // blocks handed out ever since the page has its class
	free       uint16 // block number + 1 of the first free one; 0: none
	class      uint8
	listed     bool // in its class's list
}

type region struct {
	pages   [][]byte
	meta    []page     // none in a frozen copy
	lists   [64]uint32 // page number + 1 of the first page of a class with a free block
	empty   []uint32   // pages without a block in use
	dropped []uint32   // likewise, but their memory is given back
	limit   int        // of pages
	shares
}

func newRegion(limit int) *region { return &region{limit: limit, shares: newShares()} }

// mut gives the bytes of a block from its beginning to the end of its page, to write.
func (g *region) mut(r ref) []byte {
	p := r / pageUnits
	if g.shared(p) {
		g.pages[p] = slices.Clone(g.pages[p])
		g.own(p)
	}
	return g.pages[p][r%pageUnits<<unitShift:]
}

// hasRoom reports whether alloc would find a block of a class.
func (g *region) hasRoom(class uint8) bool {
	return g.lists[class] != 0 || len(g.empty)+len(g.dropped) > 0 || len(g.pages) < g.limit
}

// alloc gives a block of a class. Its content is whatever was there.
func (g *region) alloc(class uint8) ref {
	if g.lists[class] == 0 {
		g.addPage(class)
	}
	number := g.lists[class] - 1
	m := &g.meta[number]
	units := uint32(classUnits[class])
	var block uint32
	if m.free != 0 {
		block = uint32(m.free - 1)
		m.free = binary.LittleEndian.Uint16(g.mut(number*pageUnits + block*units))
	} else {
		block = uint32(m.fresh)
		m.fresh++
	}
	m.live++
	if m.free == 0 && int(m.fresh) == blocksOf(class) {
		g.unlist(number)
	}
	return number*pageUnits + block*units
}

func blocksOf(class uint8) int { return pageUnits / classUnits[class] }

// release frees a block.
func (g *region) release(r ref) {
	number := r / pageUnits
	m := &g.meta[number]
	block := uint16(r % pageUnits / uint32(classUnits[m.class]))
	binary.LittleEndian.PutUint16(g.mut(r), m.free)
	m.free = block + 1
	m.live--
	if !m.listed {
		g.list(number)
	}
	if m.live == 0 {
		g.unlist(number)
		*m = page{}
		g.empty = append(g.empty, number)
	}
}

// addPage gives a class a page with free blocks. The very first block of the region
// is never handed out: its ref would be 0.
func (g *region) addPage(class uint8) {
	var number uint32
	if n := len(g.empty); n > 0 {
		number = g.empty[n-1]
		g.empty = g.empty[:n-1]
	} else if n := len(g.dropped); n > 0 {
		number, g.dropped = g.dropped[n-1], g.dropped[:n-1]
		g.pages[number] = make([]byte, pageBytes)
		g.own(number)
	} else {
		number = uint32(len(g.pages))
		if len(g.pages) >= g.limit {
			panic("state: arena is full") // tables.room keeps commands from getting here
		}
		g.pages = append(g.pages, make([]byte, pageBytes))
		g.meta = append(g.meta, page{})
		g.added()
	}
	g.meta[number] = page{class: class}
	if number == 0 {
		g.meta[0].fresh = 1
	}
	g.list(number)
}

// keptEmpty is how many empty pages a region keeps for reuse.
const keptEmpty = 4

// trim gives the other empty pages to the garbage collector, so that any table can use their memory.
func (g *region) trim() {
	for n := len(g.empty); n > keptEmpty; n-- {
		number := g.empty[n-1]
		g.pages[number], g.empty, g.dropped = nil, g.empty[:n-1], append(g.dropped, number)
	}
}

func (g *region) list(number uint32) {
	m := &g.meta[number]
	head := &g.lists[m.class]
	m.next, m.prev, m.listed = *head, 0, true
	if *head != 0 {
		g.meta[*head-1].prev = number + 1
	}
	*head = number + 1
}

func (g *region) unlist(number uint32) {
	m := &g.meta[number]
	if m.prev != 0 {
		g.meta[m.prev-1].next = m.next
	} else {
		g.lists[m.class] = m.next
	}
	if m.next != 0 {
		g.meta[m.next-1].prev = m.prev
	}
	m.next, m.prev, m.listed = 0, 0, false
}

// freeze gives a copy that shares all pages and can only be read.
func (g *region) freeze() *region {
	return &region{pages: slices.Clone(g.pages), shares: g.pin()}
}

// thaw ends a frozen copy.
func (g *region) thaw() {
	g.pages = nil
	g.unpin()
}
