package metacache

import "hash/fnv"

// A local create must know that its name is absent. So when a directory whose names are all known
// outgrows the cache, it keeps a Bloom filter of them: a name that is in neither the filter nor the
// entries cached since is still known to be absent.

const (
	filterBits   = 1 << 24 // 1 false positive in 500 at a million names
	filterHashes = 4
	filterWeight = 1 << 14 // the entries that take as much memory
)

// nameFilter is a set of names with false positives. A nil filter is empty.
type nameFilter [filterBits / 64]uint64

func filterPositions(name string) (bits [filterHashes]uint32) {
	h := fnv.New64a()
	_, _ = h.Write([]byte(name)) // never fails
	x := h.Sum64()
	for i := range bits {
		x = (x ^ x>>32) * 0x9e3779b97f4a7c15
		bits[i] = uint32(x>>32) % filterBits
	}
	return bits
}

func (f *nameFilter) add(name string) {
	for _, bit := range filterPositions(name) {
		f[bit/64] |= 1 << (bit % 64)
	}
}

func (f *nameFilter) mayHave(name string) bool {
	if f == nil {
		return false
	}
	for _, bit := range filterPositions(name) {
		if f[bit/64]&(1<<(bit%64)) == 0 {
			return false
		}
	}
	return true
}

// weight is what a directory counts towards maxEntries.
func (d *directory) weight() int {
	if d.dropped != nil {
		return len(d.entries) + filterWeight
	}
	return len(d.entries)
}

// overflow drops the entries of a directory that has no room for another one.
func (c *Cache) overflow(l *lease, name string, e entry) {
	old := l.dir
	if c.dropEntries(l); !old.complete {
		return
	}
	d := l.directory(0)
	if d.complete, d.change, d.dropped = true, old.change, old.dropped; d.dropped == nil {
		d.dropped = new(nameFilter)
	}
	old.entries[name] = e
	for name, e := range old.entries {
		if d.change = max(d.change, e.change); e.ino != 0 { // older replies must not bring it back
			d.dropped.add(name)
		}
	}
	c.dirs.entries += d.weight()
}
