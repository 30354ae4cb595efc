package datadir

import (
	"testing"
	"time"
)

func TestDailyCountForgets(t *testing.T) {
	var c dailyCount
	now := time.Unix(1e9, 0)
	for range 60 {
		now = now.Add(time.Hour)
		c.add(now, 1)
		c.add(now, 2)
	}
	for later, want := range map[time.Duration]uint64{0: 72, 20 * time.Hour: 12, 24 * time.Hour: 0} {
		if got := c.sum(now.Add(later)); got != want {
			t.Errorf("after %v: %d, want %d", later, got, want)
		}
	}
}
