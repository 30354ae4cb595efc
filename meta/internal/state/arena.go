package state

import "encoding/binary"

// An arena is an address space for blocks. A ref has 31 bits, because the top one is the trie's, so
// an arena ends at 16 GiB. Wider refs would cost memory for every file, so a state has many arenas,
// and a block's owner says which one it is in.
//
// The lowest GiB of all arenas is one common region, which is filled first. Otherwise a small state
// would begin a page for each class in each arena. Which region a block is in depends on the history
// of the process. Which arena it is in, and so arena.units, depends only on the state.
type arena struct {
	common *region
	own    *region // nil until the common region is full
	units  int64   // of the blocks in use
}

const (
	maxArenaPages = 1 << 31 / pageUnits
	commonUnits   = 1 << 30 >> unitShift
)

// commonPages is the size of the common region; less in tests.
var commonPages = commonUnits / pageUnits

// The arenas. Each table that can grow with the number of files has one to itself.
const (
	generalArena  = iota // sessions, nodes, the trash, sets of inodes and far times
	fileMapArena         // the tries of files with several chunks
	blockMapArena        // blockmap.go
	groupArena           // coding.go
	tagArena             // clonetags.go
	versionArena         // the trie of versions by inode
	listingArena         // and that by snapshot

	// The slot of an inode selects one of the rest for its entries, attributes or target, and that of
	// a chunk for its long chain. The choice is part of the log's meaning, because room depends on it.
	firstSlotArena
	slotArenaBits = 5
	arenaCount    = firstSlotArena + 1<<slotArenaBits
)

// slotArena hashes the slot, because directories are often made at regular distances.
func slotArena(slot uint32) uint32 { return firstSlotArena + slot*0x9E3779B1>>(32-slotArenaBits) }

// arenaOf returns the arena for the blocks of an inode.
func (t *tables) arenaOf(slot uint32) *arena { return &t.arenas[slotArena(slot)] }

type arenas [arenaCount]arena

func newArenas() (all arenas) {
	common := newRegion(commonPages)
	for i := range all {
		all[i].common = common
	}
	return all
}

// eachRegion calls fn once for each region.
func (all *arenas) eachRegion(fn func(*region)) {
	fn(all[0].common)
	for i := range all {
		if own := all[i].own; own != nil {
			fn(own)
		}
	}
}

func (all *arenas) pages() (n int) {
	all.eachRegion(func(g *region) { n += len(g.pages) })
	return n
}

// memory is the bytes of the pages that are allocated.
func (all *arenas) memory() (bytes uint64) {
	all.eachRegion(func(g *region) { bytes += uint64(len(g.pages)-len(g.dropped)) * pageBytes })
	return bytes
}

// trim ends a command, which may read a block that it has released.
func (all *arenas) trim() { all.eachRegion((*region).trim) }

func (all *arenas) units() (n int64) {
	for i := range all {
		n += all[i].units
	}
	return n
}

// freeze gives copies that share all pages and can only be read.
func (all *arenas) freeze() arenas {
	frozen, common := *all, all[0].common.freeze()
	for i := range frozen {
		a := &frozen[i]
		if a.common = common; a.own != nil {
			a.own = a.own.freeze()
		}
	}
	return frozen
}

// thaw ends a frozen copy.
func (all *arenas) thaw() { all.eachRegion((*region).thaw) }

// locate returns the region of a block, and its ref there.
func (a *arena) locate(r ref) (*region, ref) {
	if r < commonUnits {
		return a.common, r
	}
	return a.own, r - commonUnits
}

// block gives the bytes of a block from its beginning to the end of its page, to read.
func (a *arena) block(r ref) []byte {
	g, r := a.locate(r)
	return g.pages[r/pageUnits][r%pageUnits<<unitShift:]
}

// mut is block for writing.
func (a *arena) mut(r ref) []byte {
	g, r := a.locate(r)
	return g.mut(r)
}

func classFor(bytes int) uint8 { return classOf[(bytes+1<<unitShift-1)>>unitShift] }

func (a *arena) class(r ref) uint8 {
	g, r := a.locate(r)
	return g.meta[r/pageUnits].class
}

// fits says whether n bytes belong into the block's class: neither more nor fewer.
func (a *arena) fits(r ref, n int) bool { return a.class(r) == classFor(n) }

// alloc gives a block of at least n bytes, 1 <= n <= maxBlock. Its content is whatever was there.
func (a *arena) alloc(n int) ref {
	class := classFor(n)
	a.units += int64(classUnits[class])
	if a.common.hasRoom(class) {
		return a.common.alloc(class)
	}
	if a.own == nil {
		a.own = newRegion(maxArenaPages - commonUnits/pageUnits)
	}
	return commonUnits + a.own.alloc(class)
}

// release frees a block.
func (a *arena) release(r ref) {
	a.units -= int64(classUnits[a.class(r)])
	g, r := a.locate(r)
	g.release(r)
}

// A blob is content of any length up to 4 GiB in a chain of blocks. The first begins
// with the length (4 bytes), every one goes on with the ref of the next (4 bytes, 0:
// the last), then bytes up to maxBlock.
const (
	blobHead = 8
	blobRest = maxBlock - blobHead
)

// newBlob stores content; the blob of nothing is a block as well.
func (a *arena) newBlob(content []byte) ref {
	first := ref(0)
	last := ref(0)
	for rest := content; ; {
		n := min(len(rest), blobRest)
		r := a.alloc(blobHead + n)
		b := a.mut(r)
		binary.LittleEndian.PutUint32(b, uint32(len(content)))
		binary.LittleEndian.PutUint32(b[4:], 0)
		copy(b[blobHead:], rest[:n])
		if first == 0 {
			first = r
		} else {
			binary.LittleEndian.PutUint32(a.mut(last)[4:], r)
		}
		last = r
		if rest = rest[n:]; len(rest) == 0 {
			return first
		}
	}
}

// blob appends the content to dst.
func (a *arena) blob(dst []byte, r ref) []byte {
	for left := a.blobLen(r); ; {
		b := a.block(r)
		n := min(left, blobRest)
		dst = append(dst, b[blobHead:blobHead+n]...)
		if left -= n; left == 0 {
			return dst
		}
		r = binary.LittleEndian.Uint32(b[4:])
	}
}

func (a *arena) blobLen(r ref) int { return int(binary.LittleEndian.Uint32(a.block(r))) }

// freeBlob frees the chain; 0 is nothing to free.
func (a *arena) freeBlob(r ref) {
	for r != 0 {
		next := binary.LittleEndian.Uint32(a.block(r)[4:])
		a.release(r)
		r = next
	}
}
