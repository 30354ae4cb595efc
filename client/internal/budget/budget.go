package budget

import (
	"context"
	"slices"
	"sync"
)

// Pool is the shared budget. A single request may be at most a quarter of its size.
type Pool struct {
	size int64

	mu      sync.Mutex
	target  int64 // at most size
	used    int64
	waiters []*waiter
}

// Account is one user's share of a pool. The zero value holds nothing.
type Account struct{ held int64 }

type waiter struct {
	account *Account
	bytes   int64
	granted chan struct{}
}

// New returns a pool of size bytes.
func New(size int64) *Pool { return &Pool{size: size, target: size} }

// Used returns how many bytes all accounts hold.
func (p *Pool) Used() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.used
}

// TryAcquire charges bytes to the account if that needs no waiting.
func (p *Pool) TryAcquire(a *Account, bytes int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.charge(a, bytes)
}

// TryAcquireSpare is TryAcquire for bytes that will be kept long. It leaves a third of the pool free.
func (p *Pool) TryAcquireSpare(a *Account, bytes int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.used+bytes <= p.target-p.target/3 && p.charge(a, bytes)
}

// SetTarget makes the pool act as a smaller one, except for accounts that hold nothing: a stuck account
// may keep more than the target. Requests that wait see it at the next Release.
func (p *Pool) SetTarget(size int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.target = min(size, p.size)
}

// Acquire waits until it can charge bytes to the account. On error it charges nothing.
func (p *Pool) Acquire(ctx context.Context, a *Account, bytes int64) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.charge(a, bytes) {
		return nil
	}
	w := &waiter{a, bytes, make(chan struct{})}
	p.waiters = append(p.waiters, w)
	p.mu.Unlock()
	select {
	case <-w.granted:
	case <-ctx.Done():
	}
	p.mu.Lock()
	if i := slices.Index(p.waiters, w); i >= 0 {
		p.waiters = slices.Delete(p.waiters, i, i+1)
		return ctx.Err()
	}
	return nil
}

// Release returns bytes that the account holds.
func (p *Pool) Release(a *Account, bytes int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if bytes > a.held {
		panic("budget: released more than held")
	}
	a.held -= bytes
	p.used -= bytes
	p.waiters = slices.DeleteFunc(p.waiters, func(w *waiter) bool {
		fits := p.charge(w.account, w.bytes)
		if fits {
			close(w.granted)
		}
		return fits
	})
}

func (p *Pool) charge(a *Account, bytes int64) bool {
	limit := p.size
	if a.held > 0 {
		limit = p.target - p.target/4
	}
	if p.used+bytes > limit {
		return false
	}
	a.held += bytes
	p.used += bytes
	return true
}
