package client

import (
	"testing"
	"time"
)

func TestAFutureCtimeDoesNotSpread(t *testing.T) {
	l, now := newLeases(true), time.Now()
	stepped, skewed := &lease{attr: Attr{Ctime: now.Add(time.Hour)}}, &lease{attr: Attr{Ctime: now.Add(maxClockError / 2)}}
	if got := l.moment(stepped, skewed); got.Before(skewed.attr.Ctime) || !got.Before(stepped.attr.Ctime) {
		t.Errorf("a change at %v is dated %v", now, got)
	}
}
