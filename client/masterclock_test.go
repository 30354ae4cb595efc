package client

import (
	"testing"
	"time"
)

func TestFileTimesAcrossClockSteps(t *testing.T) {
	const year = 365 * 24 * time.Hour
	var clock masterClock
	now := time.Unix(1e9, 0)
	for _, step := range []struct{ master, local time.Duration }{{}, {local: year}, {master: year}, {}, {local: -year}} {
		clock.observe(now.Add(step.master), now.Add(-time.Millisecond), now.Add(time.Millisecond))
		now = now.Add(time.Second)
		if got := clock.at(now, now.Add(step.local)).Sub(now); got != step.master {
			t.Errorf("with clocks off by %+v, file times are off by %v", step, got)
		}
	}
}

func TestAFutureCtimeDoesNotSpread(t *testing.T) {
	l, now := newLeases(true), time.Now()
	stepped, skewed := &lease{attr: Attr{Ctime: now.Add(time.Hour)}}, &lease{attr: Attr{Ctime: now.Add(maxClockError / 2)}}
	if got := l.moment(stepped, skewed); got.Before(skewed.attr.Ctime) || !got.Before(stepped.attr.Ctime) {
		t.Errorf("a change at %v is dated %v", now, got)
	}
}
