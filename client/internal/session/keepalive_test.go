package session

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/boottime"
)

func TestKeepAlivesCoincideOnTheMastersClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const interval, ahead = 2500 * time.Millisecond, 1234567 * time.Microsecond
		s := &stream{m: &Manager{}, interval: interval}
		s.m.clock.observe(time.Now().Add(ahead), boottime.Now(), boottime.Now())
		for range 100 {
			time.Sleep(37 * time.Millisecond)
			wait := s.untilKeepAlive()
			due := time.Now().Add(ahead + wait)
			if wait > interval || wait <= interval-interval/keepAliveSlots || !due.Equal(due.Truncate(interval/keepAliveSlots)) {
				t.Fatalf("the keepalive is due in %v, at %v", wait, due)
			}
		}
	})
}
