package metacache

import (
	"container/list"
	"slices"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// The least recently used leases go first. In a repeated scan that does not quite fit, those are the
// very next to be needed, and nothing would hit. So while evicted leases keep coming back, the victims
// are spread evenly over all but the most recent ones. That ends when a new working set has made the
// oldest leases older than those victims.

const (
	evictShare = 16 // an eviction frees this fraction of a limit
	hotShare   = 8  // it spares this fraction of the leases even if it is spread

	victimsPerRound = 16                           // sampled
	maxVictims      = victimsPerRound * evictShare // they span as many evictions as there are leases

	parallelEvictions = parallelRecalls / 2 // so that recalls need not queue behind them
)

// recency lists the leases, the most recently used first.
type recency struct {
	list.List
	uses uint64
}

// use adds a lease, or moves it to the front.
func (r *recency) use(l *lease) {
	if r.uses++; l.elem == nil {
		l.elem = r.PushFront(l)
	}
	l.usedAt = r.uses
	r.MoveToFront(l.elem)
}

// oldestUntil returns when the youngest of the n oldest leases was used. The list is not empty.
func (r *recency) oldestUntil(n int) uint64 {
	e := r.Back()
	for range min(n, r.Len()) - 1 {
		e = e.Prev()
	}
	return e.Value.(*lease).usedAt
}

// evict returns leases when there are too many leases or entries.
func (c *Cache) evict() {
	limit := c.cfg.MaxLeases
	if len(c.held)-c.evicting <= limit && c.dirs.entries <= maxEntries {
		return
	}
	target, leaving := limit-limit/evictShare, 0
	tooManyLeases := func() bool { return len(c.held)-leaving > target }
	tooMany := func() bool { return tooManyLeases() || c.dirs.entries > maxEntries-maxEntries/evictShare }
	var evicted []victim
	var busy []*lease // these need what a recall does
	pass := func(stride int) {
		leaving = 0
		for e, candidates := c.lru.Back(), 0; e != nil && tooMany(); {
			l := e.Value.(*lease)
			if e = e.Prev(); l.recall != nil {
				leaving++
				continue
			}
			if l.pins > 0 || !tooManyLeases() && l.dir == nil {
				continue
			}
			if candidates++; candidates%stride != 0 {
				continue
			}
			if evicted = append(evicted, victim{l.ino, l.usedAt}); l.exclusive() || l.kernel.any {
				l.recall = &recall{eviction: true}
				c.evicting++
				leaving++
				c.dropEntries(l)
				busy = append(busy, l)
			} else {
				c.remove(l)
				c.release(0, noLease, l.ino)
			}
		}
	}
	if c.victims.returned(c.held, c.lru.oldestUntil(limit/evictShare)) {
		excess := max(len(c.held)-c.evicting-target, limit/evictShare, 1)
		pass(max((limit-limit/hotShare)/excess, 1))
	}
	if tooMany() {
		pass(1)
	}
	c.victims.sample(evicted)
	if len(busy) > 0 {
		c.schedule(func(files Files) {
			syncx.Each(busy, parallelEvictions, func(_ int, l *lease) { c.process(files, l) })
		})
	}
}

type victim struct {
	ino    proto.InodeID
	usedAt uint64
}

// victims is a sample of recent evictions, oldest first.
type victims []victim

// returned reports whether a fair part of the leases since the last call had been evicted, and last used
// before a time. Evicting only the oldest would have kept the others.
func (v *victims) returned(held map[proto.InodeID]*lease, before uint64) bool {
	old := 0
	*v = slices.DeleteFunc(*v, func(gone victim) bool {
		l := held[gone.ino]
		back := l != nil && l.recall == nil
		if back && gone.usedAt <= before {
			old++
		}
		return back
	})
	return old >= victimsPerRound/4
}

func (v *victims) sample(evicted []victim) {
	n := min(len(evicted), victimsPerRound)
	for i := range n {
		*v = append(*v, evicted[i*len(evicted)/n])
	}
	*v = slices.Delete(*v, 0, max(len(*v)-maxVictims, 0))
}
