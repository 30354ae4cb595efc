package meta

import (
	"sync"

	"github.com/distrifs/distrifs/meta/registry"
)

// fullness tells session streams whether the chunkservers are out of space or inodes. It is only a
// hint: clients stop buffering writes, and refuse none because of it.
type fullness struct {
	mu      sync.Mutex
	full    bool
	changed chan struct{} // closed when full changes; nil if nobody watches
}

// update measures under the lock, so that an older result cannot replace a newer one.
func (f *fullness) update(measure func() registry.Capacity) registry.Capacity {
	f.mu.Lock()
	defer f.mu.Unlock()
	c := measure()
	full := !c.Degraded && (c.FreeBytes == 0 || c.FreeChunks == 0)
	if full != f.full && f.changed != nil {
		close(f.changed)
		f.changed = nil
	}
	f.full = full
	return c
}

func (f *fullness) watch() (full bool, changed <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.changed == nil {
		f.changed = make(chan struct{})
	}
	return f.full, f.changed
}
