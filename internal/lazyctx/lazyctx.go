package lazyctx

import (
	"context"
	"sync"
	"time"
)

// Hinter is a context whose Done is dear and whose Hint is not.
type Hinter interface {
	context.Context

	// Hint is closed before Done is, unless that comes of the deadline. It may be closed
	// although Done never will be. nil: only the deadline counts.
	Hint() <-chan struct{}
}

// Context is context.WithTimeout made when it is needed. Its zero value is of no use.
type Context struct {
	parent   context.Context
	deadline time.Time
	grace    time.Duration // by which it outlives its parent

	mu     sync.Mutex
	ctx    context.Context // nil until Done
	cancel context.CancelFunc
}

// WithTimeout gives a context that ends with its parent, or after d. Call End when it
// is not needed any more.
func WithTimeout(parent context.Context, d time.Duration) *Context { return WithGrace(parent, d, 0) }

// WithGrace is WithTimeout for a context that outlives its parent by grace.
func WithGrace(parent context.Context, d, grace time.Duration) *Context {
	deadline := time.Now().Add(d)
	if earlier, ok := parent.Deadline(); ok && earlier.Add(grace).Before(deadline) {
		deadline = earlier.Add(grace)
	}
	return &Context{parent: parent, deadline: deadline, grace: grace}
}

// End releases what the context holds; it has ended then for those who asked for Done
// before.
func (c *Context) End() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cancel != nil {
		c.cancel()
	}
}

// Hint implements Hinter.
func (c *Context) Hint() <-chan struct{} { return HintOf(c.parent) }

// HintOf returns the Hint of a Hinter, and the Done of any other context.
func HintOf(ctx context.Context) <-chan struct{} {
	if h, ok := ctx.(Hinter); ok {
		return h.Hint()
	}
	return ctx.Done()
}

func (c *Context) made() context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.ctx != nil:
	case c.grace == 0:
		c.ctx, c.cancel = context.WithDeadline(c.parent, c.deadline)
	default:
		ctx, cancel := context.WithDeadline(context.WithoutCancel(c.parent), c.deadline)
		stop := context.AfterFunc(c.parent, func() {
			timer := time.AfterFunc(c.grace, cancel)
			context.AfterFunc(ctx, func() { timer.Stop() })
		})
		c.ctx, c.cancel = ctx, func() { stop(); cancel() }
	}
	return c.ctx
}

// Deadline implements context.Context.
func (c *Context) Deadline() (time.Time, bool) { return c.deadline, true }

// Done implements context.Context.
func (c *Context) Done() <-chan struct{} { return c.made().Done() }

// Err implements context.Context.
func (c *Context) Err() error {
	c.mu.Lock()
	made := c.ctx
	c.mu.Unlock()
	switch {
	case made != nil:
		return made.Err()
	case !time.Now().Before(c.deadline):
		return context.DeadlineExceeded
	case c.grace > 0: // it counts from Done
		return nil
	}
	return c.parent.Err()
}

// Value implements context.Context. Contexts made from this one find their parent by it, after
// they have asked for Done.
func (c *Context) Value(key any) any {
	c.mu.Lock()
	made := c.ctx
	c.mu.Unlock()
	if made == nil {
		return c.parent.Value(key)
	}
	return made.Value(key)
}

// Wait returns when done is closed, or with the reason when the context has ended before.
func Wait(ctx context.Context, done <-chan struct{}) error {
	select {
	case <-done:
		return nil
	default:
	}
	if calm, ok := ctx.(Hinter); ok {
		var expired <-chan time.Time
		if deadline, ok := ctx.Deadline(); ok {
			timer := time.NewTimer(time.Until(deadline))
			defer timer.Stop()
			expired = timer.C
		}
		select {
		case <-done:
			return nil
		case <-calm.Hint():
		case <-expired:
		}
	}
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
