package fusefs

import (
	"maps"
	"sync"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// tooManyHandles is not EMFILE, which would send the user to ulimit.
const tooManyHandles = fuse.Status(unix.ENFILE)

// handleTable maps the numbers that the kernel holds to open files or
// directories. Numbers start at 1 and are never used again.
type handleTable[T any] struct {
	mu   sync.RWMutex
	last uint64
	open map[uint64]T
}

func (t *handleTable[T]) add(value T) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.last++
	t.put(t.last, value)
	return t.last
}

// put needs t.mu, unless it precedes all requests.
func (t *handleTable[T]) put(handle uint64, value T) {
	if t.open == nil {
		t.open = make(map[uint64]T)
	}
	t.open[handle] = value
}

func (t *handleTable[T]) all() map[uint64]T {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return maps.Clone(t.open)
}

func (t *handleTable[T]) get(handle uint64) (T, bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	value, ok := t.open[handle]
	return value, ok
}

func (t *handleTable[T]) remove(handle uint64) (T, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	value, ok := t.open[handle]
	delete(t.open, handle)
	return value, ok
}
