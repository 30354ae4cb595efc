package chunklock

import (
	"context"
	"sync"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// Table holds the locks of all chunks. The zero value is ready for use.
type Table struct {
	syncx.LockTable[proto.ChunkID]

	mu       sync.Mutex // a leaf
	waiting  map[proto.ChunkID]int
	watchers map[proto.ChunkID]chan struct{}
}

// Lock waits for a chunk's lock. If another holds it, the chunk's watcher is told.
func (t *Table) Lock(ctx context.Context, id proto.ChunkID) (unlock func(), err error) {
	if unlock, ok := t.TryLock(id); ok {
		return unlock, nil
	}
	t.mu.Lock()
	if t.waiting == nil {
		t.waiting = map[proto.ChunkID]int{}
	}
	t.waiting[id]++
	t.notify(id)
	t.mu.Unlock()
	defer func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.waiting[id]--; t.waiting[id] == 0 {
			delete(t.waiting, id)
		}
	}()
	return t.LockTable.Lock(ctx, id)
}

// Watch returns a channel that is closed once a caller of Lock waits for the chunk. A chunk has one
// watcher at a time.
func (t *Table) Watch(id proto.ChunkID) (awaited <-chan struct{}, stop func()) {
	watcher := make(chan struct{})
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.watchers == nil {
		t.watchers = map[proto.ChunkID]chan struct{}{}
	}
	t.watchers[id] = watcher
	t.notify(id)
	return watcher, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.watchers, id)
	}
}

// notify needs mu.
func (t *Table) notify(id proto.ChunkID) {
	if watcher := t.watchers[id]; watcher != nil && t.waiting[id] > 0 {
		close(watcher)
		delete(t.watchers, id)
	}
}
