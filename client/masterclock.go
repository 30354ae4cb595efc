package client

import (
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/internal/boottime"
)

const (
	// clockAgreement is the difference below which the local wall clock stands in for the master's.
	clockAgreement = 5 * time.Millisecond
	// maxClockError is how far a ctime may be ahead of the estimate without being the result of a
	// clock step.
	maxClockError = time.Second
)

// masterClock estimates the master's wall clock, which is the source of file times. It counts
// elapsed time from a sample, so a step of the local wall clock has no effect, and a step of the
// master's is followed at the next keepalive.
type masterClock struct{ last atomic.Pointer[clockSample] }

type clockSample struct {
	master      time.Time
	at          time.Time // boottime
	uncertainty time.Duration
}

func (s *clockSample) estimate(at time.Time) time.Time { return s.master.Add(at.Sub(s.at)) }

// observe records a time that the master read between two boottime readings.
func (c *masterClock) observe(master, sent, received time.Time) {
	took := received.Sub(sent)
	next := &clockSample{master, sent.Add(took / 2), took}
	last := c.last.Load()
	if last == nil || took < last.uncertainty || last.estimate(next.at).Sub(master).Abs() > took {
		c.last.Store(next)
	}
}

func (c *masterClock) now() time.Time { return c.at(boottime.Now(), time.Now()) }

// at returns the master's time at the moment of a boottime and a wall clock reading.
func (c *masterClock) at(boot, wall time.Time) time.Time {
	wall = wall.Round(0)
	if s := c.last.Load(); s != nil {
		if master := s.estimate(boot); master.Sub(wall).Abs() > s.uncertainty+clockAgreement {
			return master
		}
	}
	return wall
}
