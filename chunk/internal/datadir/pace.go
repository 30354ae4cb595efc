package datadir

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/internal/background"
)

// All background work on a disk is done in steps, which pass through Pace. While clients wait for
// the disk, the steps take turns in order of arrival, and each is followed by a pause. So clients
// get most of the disk's time, and no job starves.
const (
	pauseFactor = 3                      // times the duration of the step
	maxPause    = 300 * time.Millisecond // which sets the minimum rate
	// Write-back and read-ahead use the disk after a step has ended, so it counts as no faster.
	maxStepRate = 100 << 20 // bytes per second

	diskWait     = 2 * time.Millisecond   // a faster request had no need to be spared
	contendedFor = 200 * time.Millisecond // after a slower one
)

// Pace waits until a step may read or write so many bytes, or ctx ends. Foreground work does not
// wait. requests says how often the step calls BeginRequest. The caller must hold no lock that a
// client may need, and must end the step before it begins another.
func (d *Dir) Pace(ctx context.Context, bytes, requests int) (end func()) {
	if !background.Is(ctx) {
		return func() {}
	}
	hasTurn := false
	if d.requests.isContended() {
		select {
		case d.turn <- struct{}{}:
			hasTurn = true
		case <-background.Promoted(ctx):
		case <-ctx.Done():
		}
	}
	d.requests.expect(requests)
	began := time.Now()
	return func() {
		if d.requests.expect(-requests); hasTurn {
			took := max(time.Since(began), time.Duration(bytes)*time.Second/maxStepRate)
			time.AfterFunc(min(pauseFactor*took, maxPause), func() { <-d.turn })
		}
	}
}

// expect announces the requests of a step, or withdraws them at its end. Requests carry no mark, so
// a client's may be taken for the step's. The step's then counts as a client's, which evens out.
func (c *requestCounters) expect(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.announced += n
	c.expected = min(c.expected+max(n, 0), c.announced)
}

// isContended reports whether clients wait for the disk, or just have.
func (c *requestCounters) isContended() bool {
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	return now.Before(c.contendedUntil) || c.clients > 0 && now.Sub(c.clientProgress) >= diskWait
}
