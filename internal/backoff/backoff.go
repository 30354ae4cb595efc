package backoff

import (
	"context"
	"math/rand/v2"
	"time"
)

// Policy describes delays that double from Min up to Max.
type Policy struct {
	Min, Max time.Duration
	// Jitter spreads each delay evenly over this fraction above and below it, so that peers that
	// failed together do not retry together. It is between 0 and 1.
	Jitter float64
}

// Delay returns the delay before a retry, counting retries from 0. Without jitter it is a pure
// function.
func (p Policy) Delay(retry int) time.Duration {
	delay := p.Max
	if retry = max(retry, 0); p.Min <= p.Max>>retry {
		delay = p.Min << retry
	}
	if p.Jitter > 0 {
		delay += time.Duration(float64(delay) * p.Jitter * (2*rand.Float64() - 1))
	}
	return delay
}

// Start returns the state of a new series of retries.
func (p Policy) Start() Backoff { return Backoff{policy: p} }

// Backoff is the state of one series of retries.
type Backoff struct {
	policy  Policy
	retries int
}

// Next returns the delay before the next retry.
func (b *Backoff) Next() time.Duration {
	b.retries++
	return b.policy.Delay(b.retries - 1)
}

// Reset returns to the shortest delay. Call it after progress.
func (b *Backoff) Reset() { b.retries = 0 }

// Wait sleeps for the next delay. It returns the context's error if that ends first.
func (b *Backoff) Wait(ctx context.Context) error { return b.WaitUnless(ctx, nil) }

// WaitUnless is Wait, but returns at once and resets the delay when progress is closed.
func (b *Backoff) WaitUnless(ctx context.Context, progress <-chan struct{}) error {
	timer := time.NewTimer(b.Next())
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-progress:
		b.Reset()
		return ctx.Err()
	case <-ctx.Done():
		return ctx.Err()
	}
}
