package diskcache

// index knows the cache's files and chooses which to evict. It does no I/O.
//
// It evicts the least recently used file, so that new data displaces old data completely. But that
// order never hits in repeated scans of a set that exceeds the cache. So a file that was itself
// evicted lately displaces a random one instead.
type index struct {
	// entries[0] is the head of a circular list, whose next is the most recently used. Links are
	// positions, so that the garbage collector need not follow them.
	entries []entry
	at      map[place]int32
	used    int64    // the sum of entry.space
	evicted []uint32 // fingerprints of evicted places, by hash; later ones overwrite earlier ones
	random  func() uint64
}

type entry struct {
	fileID
	prev, next int32
	space      int32 // bytes on the disk
	pieces     uint8 // a bit for each piece that may have blocks
}

const allPieces = 1<<(segmentSize/PieceSize) - 1

func pieceBit(off int64) uint8 { return 1 << (off % segmentSize / PieceSize) }

func newIndex(maxFiles int, random func() uint64) *index {
	return &index{entries: make([]entry, 1), at: map[place]int32{}, evicted: make([]uint32, maxFiles), random: random}
}

func (x *index) len() int { return len(x.entries) - 1 }

// find returns the entry of a place, or nil. It is valid until the index changes.
func (x *index) find(p place) *entry {
	if i := x.at[p]; i != 0 {
		return &x.entries[i]
	}
	return nil
}

// has reports whether a file may have blocks in the piece at off.
func (x *index) has(id fileID, off int64) bool {
	e := x.find(id.place)
	return e != nil && e.version == id.version && e.pieces&pieceBit(off) != 0
}

// put adds or updates the entry of a place, and makes it the most recently used.
func (x *index) put(id fileID, space int64, pieces uint8) {
	if x.at[id.place] == 0 {
		i := int32(len(x.entries))
		x.at[id.place], x.entries = i, append(x.entries, entry{prev: i, next: i})
	}
	e := x.find(id.place)
	x.used += space - int64(e.space)
	e.fileID, e.space, e.pieces = id, int32(space), pieces
	x.touch(id.place)
}

func (x *index) touch(p place) {
	if i := x.at[p]; i != 0 {
		x.unlink(i)
		x.entries[i].prev, x.entries[i].next = 0, x.entries[0].next
		x.link(i)
	}
}

func (x *index) unlink(i int32) {
	e := &x.entries[i]
	x.entries[e.prev].next, x.entries[e.next].prev = e.next, e.prev
}

// link makes the neighbors of an entry point to it.
func (x *index) link(i int32) {
	e := &x.entries[i]
	x.entries[e.prev].next, x.entries[e.next].prev = i, i
}

// remove keeps the entries dense, so that a random one is easy to choose.
func (x *index) remove(p place) {
	i, last := x.at[p], int32(x.len())
	x.used -= int64(x.entries[i].space)
	x.unlink(i)
	delete(x.at, p)
	if i != last {
		x.entries[i] = x.entries[last]
		x.at[x.entries[i].place] = i
		x.link(i)
	}
	x.entries = x.entries[:last]
}

// evict removes and returns an entry other than that of keep, which is absent or the most recent.
func (x *index) evict(keep place, atRandom bool) (victim entry, ok bool) {
	i := x.entries[0].prev
	if i == 0 || x.entries[i].place == keep {
		return entry{}, false
	}
	if atRandom {
		if other := 1 + int32(x.random()%uint64(x.len())); x.entries[other].place != keep {
			i = other
		}
	}
	victim = x.entries[i]
	x.remove(victim.place)
	slot, fingerprint := x.trace(victim.place)
	*slot = fingerprint
	return victim, true
}

// wasEvicted may be wrong either way.
func (x *index) wasEvicted(p place) bool {
	slot, fingerprint := x.trace(p)
	return *slot == fingerprint
}

func (x *index) trace(p place) (slot *uint32, fingerprint uint32) {
	const odd = 0x9e3779b97f4a7c15
	hash := (uint64(p.inode)*odd + p.segment) * odd
	return &x.evicted[hash>>32%uint64(len(x.evicted))], uint32(hash) | 1
}
