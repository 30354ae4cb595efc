package chunklock

import (
	"context"
	"sync"

	"github.com/distrifs/distrifs/proto"
)

// Table holds the locks of all chunks. The zero value is ready for use.
type Table struct {
	mu   sync.Mutex
	held map[proto.ChunkID]chan struct{} // closed on unlock
}

// TryLock locks a chunk if it is free.
func (t *Table) TryLock(id proto.ChunkID) (unlock func(), ok bool) {
	unlock, _ = t.acquire(id)
	return unlock, unlock != nil
}

// Lock waits for a chunk's lock. It fails only with the context's error.
func (t *Table) Lock(ctx context.Context, id proto.ChunkID) (unlock func(), err error) {
	for {
		unlock, released := t.acquire(id)
		if unlock != nil {
			return unlock, nil
		}
		select {
		case <-released:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (t *Table) acquire(id proto.ChunkID) (unlock func(), released <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if other, taken := t.held[id]; taken {
		return nil, other
	}
	if t.held == nil {
		t.held = map[proto.ChunkID]chan struct{}{}
	}
	mine := make(chan struct{})
	t.held[id] = mine
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.held, id)
		close(mine)
	}, nil
}
