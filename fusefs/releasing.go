package fusefs

import (
	"context"
	"sync"
	"sync/atomic"
)

// releasing tracks the releases of locks that are in progress, by a key. Their programs may have gone
// on or ended already, so a later lock request has to wait for them.
type releasing[K comparable] struct {
	ended atomic.Uint64

	mu      sync.Mutex
	pending map[K]int
	changed chan struct{} // closed when one ends; nil unless somebody waits
}

// lockOwner is an owner of locks on a node. The kernel derives the ID from an address, which the next
// process or open file may get.
type lockOwner struct{ node, id uint64 }

func (r *releasing[K]) begin(key K) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.pending == nil {
		r.pending = make(map[K]int)
	}
	r.pending[key]++
}

func (r *releasing[K]) end(key K) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ended.Add(1)
	if r.pending[key]--; r.pending[key] == 0 {
		delete(r.pending, key)
	}
	if r.changed != nil {
		close(r.changed)
		r.changed = nil
	}
}

// done returns how many have ended.
func (r *releasing[K]) done() uint64 { return r.ended.Load() }

// await waits until none with a key is in progress. It returns false if ctx ends first.
func (r *releasing[K]) await(ctx context.Context, key K) bool {
	for {
		r.mu.Lock()
		if r.pending[key] == 0 {
			r.mu.Unlock()
			return true
		}
		if r.changed == nil {
			r.changed = make(chan struct{})
		}
		changed := r.changed
		r.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}
