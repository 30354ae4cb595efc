package repair

import (
	"maps"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/background"
)

func TestPreparedJobsGoOnTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const step = 10 * time.Millisecond
		var g gathering
		var jobs sync.WaitGroup
		began, ends := time.Now(), make([]time.Duration, maxGathered+11)
		for i := range ends {
			takes := time.Duration(i) * step
			if i == 0 {
				takes = time.Minute
			}
			jobs.Go(func() {
				g.after(background.With(t.Context()), func() { time.Sleep(takes) })
				ends[i] = time.Since(began)
			})
		}
		jobs.Wait()
		groups := map[time.Duration]int{}
		for _, end := range ends {
			groups[end]++
		}
		want := map[time.Duration]int{maxGathered * step: maxGathered, (maxGathered+1)*step + maxGathering: 10, time.Minute: 1}
		if !maps.Equal(groups, want) {
			t.Errorf("the jobs went on at %v, want %v", groups, want)
		}
	})
}
