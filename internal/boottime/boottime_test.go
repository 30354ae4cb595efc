package boottime

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestSuspendsCountAndClockStepsDoNot(t *testing.T) {
	asleep, wallAhead := time.Hour, time.Duration(0)
	clock := newTracker(func() time.Duration { return asleep })
	for _, event := range []struct{ suspend, step, want time.Duration }{
		{},
		{step: 24 * time.Hour},
		{suspend: time.Minute, want: time.Minute},
		{step: -48 * time.Hour, want: time.Minute},
		{suspend: time.Minute, step: -time.Hour, want: 2 * time.Minute},
	} {
		asleep += event.suspend
		wallAhead += event.suspend + event.step
		if got := clock.suspended(wallAhead); got != event.want {
			t.Errorf("after %+v: suspended for %v", event, got)
		}
	}
}

func TestFollowsSynctest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		before := Now()
		time.Sleep(time.Hour)
		if passed := Now().Sub(before); passed != time.Hour {
			t.Errorf("an hour took %v", passed)
		}
	})
}
