package session

import (
	"sync/atomic"
	"time"
)

// clockAgreement is the difference below which the local wall clock stands in for the master's.
const clockAgreement = 5 * time.Millisecond

// clock estimates the master's wall clock, which is the source of file times. It counts
// elapsed time from a sample, so a step of the local wall clock has no effect, and a step of the
// master's is followed at the next keepalive.
type clock struct{ last atomic.Pointer[clockSample] }

type clockSample struct {
	master      time.Time
	at          time.Time // boottime
	uncertainty time.Duration
}

func (s *clockSample) estimate(at time.Time) time.Time { return s.master.Add(at.Sub(s.at)) }

// observe records a time that the master read between two boottime readings.
func (c *clock) observe(master, sent, received time.Time) {
	took := received.Sub(sent)
	next := &clockSample{master, sent.Add(took / 2), took}
	last := c.last.Load()
	if last == nil || took < last.uncertainty || last.estimate(next.at).Sub(master).Abs() > took {
		c.last.Store(next)
	}
}

// at returns the master's time at the moment of a boottime and a wall clock reading.
func (c *clock) at(boot, wall time.Time) time.Time {
	wall = wall.Round(0)
	if s := c.last.Load(); s != nil {
		if master := s.estimate(boot); master.Sub(wall).Abs() > s.uncertainty+clockAgreement {
			return master
		}
	}
	return wall
}
