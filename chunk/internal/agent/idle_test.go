package agent

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestIdleReportsAreRareUntilSomethingChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const interval = 30 * time.Second
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		var stirred atomic.Bool
		wait := func(replicas time.Duration) time.Duration {
			began := time.Now()
			if err := awaitReport(t.Context(), ticker.C, began.Add(replicas*idleReportEach), &stirred); err != nil {
				t.Error(err)
			}
			return time.Since(began)
		}
		few, many := wait(1000), wait(900_000)
		time.AfterFunc(interval+time.Second, func() { stirred.Store(true) })
		if changed := wait(900_000); few != interval || many != 15*time.Minute || changed != 2*interval {
			t.Errorf("waited %v with few replicas, %v with many, and %v with a change", few, many, changed)
		}
	})
}
