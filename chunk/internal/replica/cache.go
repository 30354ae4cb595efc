package replica

import (
	"sync"
	"sync/atomic"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
)

// cache bounds the descriptors and checksum tables of open replicas. It uses the clock algorithm: a
// replica that was used since the hand last passed stays open. Using an open replica takes no lock
// of the cache.
//
// A replica is synced before it is closed, because the kernel may evict the inode of a closed file
// and forget a write-back error with it (L9).
type cache struct {
	maxOpen  int           // replicas
	maxBytes int64         // of tables
	bytes    atomic.Int64  // of tables
	opened   atomic.Uint64 // replicas, since the start

	mu   sync.Mutex // protects all below
	ring []*Replica // the open ones, and some that were closed since
	hand int        // index of the next eviction candidate
}

func (c *cache) over() bool { return len(c.ring) > c.maxOpen || c.bytes.Load() > c.maxBytes }

// add registers a replica that was opened, and closes others if there are too many. Needs r.mu for
// writing.
func (c *cache) add(r *Replica) {
	c.opened.Add(1)
	c.charge(r)
	r.used.Store(true)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ring = append(c.ring, r)
	// Give up after two rounds, so replicas in use stay open.
	for look := 2 * len(c.ring); look > 0 && len(c.ring) > 0 && c.over(); look-- {
		c.look(r)
	}
}

// shrink closes up to half of the open replicas, and reports whether it closed any.
func (c *cache) shrink() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	before := len(c.ring)
	for look := 2 * before; look > 0 && len(c.ring) > before/2; look-- {
		c.look(nil)
	}
	return len(c.ring) < before
}

// look closes the replica under the hand, or moves on. It closes an unsynced one only for keep,
// the replica being opened, and on its disk: another disk may hang. It needs mu, and releases it
// during I/O.
func (c *cache) look(keep *Replica) {
	if c.hand >= len(c.ring) {
		c.hand = 0
	}
	r := c.ring[c.hand]
	if r == keep || !r.tryWlock() {
		c.hand++
		return
	}
	defer r.wunlock()
	needed := r.file != nil && r.lost.Load() == nil
	unsynced := needed && r.writes != r.synced
	if r.used.Swap(false) || r.pins.Load() > 0 || r.file != nil && r.volume.IsHanging() ||
		needed && r.stale || unsynced && (keep == nil || keep.volume != r.volume) {
		c.hand++
		return
	}
	last := len(c.ring) - 1
	c.ring[c.hand], c.ring[last] = c.ring[last], nil
	c.ring = c.ring[:last]
	c.mu.Unlock()
	defer c.mu.Lock()
	if unsynced {
		_ = r.syncLocked() // a failure marks the replica lost
	}
	r.close()
}

// charge accounts for the current size of a replica's table. Needs r.mu for writing.
func (c *cache) charge(r *Replica) {
	now := int64(cap(r.table)) * chunkfile.EntrySize
	c.bytes.Add(now - r.charged)
	r.charged = now
}
