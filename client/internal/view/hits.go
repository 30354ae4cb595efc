package view

import "sync/atomic"

// HitCounter counts the outcomes of one kind of cache lookup.
type HitCounter struct{ Hits, Misses atomic.Uint64 }

// Count records an outcome and returns it.
func (h *HitCounter) Count(hit bool) bool {
	if hit {
		h.Hits.Add(1)
	} else {
		h.Misses.Add(1)
	}
	return hit
}
