package datadir

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/background"
)

func TestPace(t *testing.T) {
	const step, rounds = 10 * time.Millisecond, 80
	for name, c := range map[string]struct {
		client   time.Duration // that each of its requests takes
		promoted bool
		want     int // steps of each of two jobs
	}{
		"a client that needs no disk": {client: diskWait / 2, want: rounds},
		"a client that waits":         {client: step, want: rounds / (1 + pauseFactor) / 2},
		"a client that is stuck":      {client: time.Minute, want: rounds / (1 + pauseFactor) / 2},
		"promoted jobs":               {client: step, promoted: true, want: rounds},
	} {
		synctest.Test(t, func(t *testing.T) {
			d := &Dir{turn: make(chan struct{}, 1)}
			request := func(takes time.Duration) {
				defer d.BeginRequest().End(0, 0)
				time.Sleep(takes)
			}
			ctx, cancel := context.WithTimeout(background.With(t.Context()), (rounds+1)*step)
			defer cancel()
			if c.promoted {
				ctx = background.Without(ctx)
			}
			var group sync.WaitGroup
			defer group.Wait()
			group.Go(func() {
				for ctx.Err() == nil {
					request(c.client)
				}
			})
			time.Sleep(step + time.Microsecond)
			for range 2 {
				group.Go(func() {
					steps := 0
					for ctx.Err() == nil {
						end := d.Pace(ctx, 0, 1)
						if ctx.Err() == nil {
							request(step)
							steps++
						}
						end()
					}
					if steps != c.want {
						t.Errorf("%s: a job did %d steps, want %d", name, steps, c.want)
					}
				})
			}
		})
	}
}
