package expiring

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestAddRestartsTheLifetime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := Set[int]{TTL: 2 * time.Second}
		s.Add(1)
		s.Add(2)
		time.Sleep(time.Second)
		s.Add(1)
		time.Sleep(time.Second)
		s.Add(3)
		if !s.Has(1) || s.Has(2) || !s.Has(3) {
			t.Errorf("members are %v, want 1 and 3", s.until)
		}
	})
}

func TestARenewedKeyDoesNotBlockCleanup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := Set[int]{TTL: 2 * time.Second}
		for i := range 100 {
			s.Add(-1)
			s.Add(i)
			time.Sleep(time.Second)
		}
		if len(s.until) > 3 || len(s.queue) > 4 {
			t.Errorf("%d keys and %d additions are retained", len(s.until), len(s.queue))
		}
	})
}

func TestOnlyALimitEvictsEarly(t *testing.T) {
	limited, unlimited := Set[int]{TTL: time.Hour, Limit: 10}, Set[int]{TTL: time.Hour}
	for i := range 100 {
		limited.Add(i)
		unlimited.Add(i)
	}
	for i := range 100 {
		if limited.Has(i) != (i >= 90) || !unlimited.Has(i) {
			t.Errorf("key %d: limited %v, unlimited %v", i, limited.Has(i), unlimited.Has(i))
		}
	}
}
