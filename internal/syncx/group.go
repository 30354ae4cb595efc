package syncx

import (
	"context"
	"sync"
	"time"
)

// Group is a set of goroutines with one cancellation.
type Group struct {
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

// NewGroup returns an empty group.
func NewGroup() *Group {
	g := &Group{}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	return g
}

// Context is canceled when the group is.
func (g *Group) Context() context.Context { return g.ctx }

// Done is closed when the group is canceled.
func (g *Group) Done() <-chan struct{} { return g.ctx.Done() }

// Go runs fn with the group's context, even if that is already canceled. Once Stop has been
// called, only the group's own goroutines may call Go.
func (g *Group) Go(fn func(ctx context.Context)) {
	g.wg.Go(func() { fn(g.ctx) })
}

// Cancel asks the goroutines to return and does not wait for them.
func (g *Group) Cancel() { g.cancel() }

// Stop cancels the group and waits for its goroutines.
func (g *Group) Stop() {
	g.cancel()
	g.wg.Wait()
}

// Every calls fn at each interval, and whenever wake (which may be nil) fires, until ctx ends.
func Every(ctx context.Context, interval time.Duration, wake <-chan struct{}, fn func()) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		case <-wake:
		}
		fn()
	}
}
