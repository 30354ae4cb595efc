package session

import (
	"sync"
	"time"
)

// pauseThreshold is the gap between two readings that means the master was paused.
const pauseThreshold = 2 * time.Second

// Clock measures the silence of peers. It stands still while the master's process or machine is
// paused, because no peer could have been heard in that time. It detects a pause as a gap between
// readings, so the expiry and liveness loops must read it at least once a second.
//
// Because it hides pauses, it must never decide whether this master still has authority.
type Clock struct {
	wall func() time.Time

	mu     sync.Mutex
	last   time.Time
	paused time.Duration
}

// NewClock returns a clock that follows wall.
func NewClock(wall func() time.Time) *Clock { return &Clock{wall: wall, last: wall()} }

// Now returns the wall time minus all pauses.
func (c *Clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.wall()
	if gap := now.Sub(c.last); gap > pauseThreshold {
		c.paused += gap
	}
	c.last = now
	return now.Add(-c.paused)
}

// Wall returns the unadjusted time, for timestamps.
func (c *Clock) Wall() time.Time { return c.wall() }
