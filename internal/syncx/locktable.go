package syncx

import (
	"context"
	"sync"
)

// LockTable has a lock for each key. The zero value is ready for use.
type LockTable[K comparable] struct {
	mu   sync.Mutex
	held map[K]chan struct{} // closed on unlock
}

// TryLock locks a key if it is free.
func (t *LockTable[K]) TryLock(key K) (unlock func(), ok bool) {
	unlock, _ = t.acquire(key)
	return unlock, unlock != nil
}

// Lock waits for a key's lock. It fails only with the context's error.
func (t *LockTable[K]) Lock(ctx context.Context, key K) (unlock func(), err error) {
	for {
		unlock, released := t.acquire(key)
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

func (t *LockTable[K]) acquire(key K) (unlock func(), released <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if other, taken := t.held[key]; taken {
		return nil, other
	}
	if t.held == nil {
		t.held = map[K]chan struct{}{}
	}
	mine := make(chan struct{})
	t.held[key] = mine
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.held, key)
		close(mine)
	}, nil
}
