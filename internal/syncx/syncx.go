package syncx

import (
	"context"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"
)

// Notify signals a channel of capacity one without blocking. Pending signals coalesce, and a nil
// channel is ignored.
func Notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// IsClosed reports whether a channel on which nothing is ever sent has been closed.
func IsClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Each calls fn for all items, up to limit at a time, and returns when all calls have.
func Each[T any](items []T, limit int, fn func(index int, item T)) {
	var group errgroup.Group
	group.SetLimit(limit)
	for i, item := range items {
		group.Go(func() error { fn(i, item); return nil })
	}
	_ = group.Wait() // no call fails
}

// Acquire takes one unit of a semaphore, and returns false if ctx ends first. A free unit is taken
// without looking at ctx, even if that has ended: Done is expensive for the mount's contexts.
func Acquire(ctx context.Context, s *semaphore.Weighted) bool {
	return s.TryAcquire(1) || s.Acquire(ctx, 1) == nil
}
