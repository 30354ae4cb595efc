package session

import (
	"testing"
	"time"
)

func TestClockStandsStillDuringAPause(t *testing.T) {
	real := time.Unix(1000, 0)
	a := NewClock(func() time.Time { return real })
	heard := a.Now()
	for range 5 {
		real = real.Add(time.Second)
		a.Now()
	}
	real = real.Add(time.Minute) // the process is stopped
	for _, want := range []time.Duration{5 * time.Second, 6 * time.Second} {
		if silence := a.Now().Sub(heard); silence != want {
			t.Errorf("silence of %v, want %v", silence, want)
		}
		real = real.Add(time.Second)
	}
}
