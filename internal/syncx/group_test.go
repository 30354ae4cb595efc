package syncx

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestEveryRunsOnTicksAndSignalsUntilStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, wake := NewGroup(), make(chan struct{}, 1)
		Notify(wake)
		Notify(wake) // coalesces with the first
		calls, returned := 0, false
		g.Go(func(ctx context.Context) {
			Every(ctx, time.Second, wake, func() { calls++ })
			time.Sleep(time.Minute)
			returned = true
		})
		time.Sleep(2500 * time.Millisecond)
		g.Stop()
		if calls != 3 || !returned {
			t.Errorf("%d calls, returned %v; want 3 calls, and Stop to wait", calls, returned)
		}
	})
}
