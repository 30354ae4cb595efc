package backoff

import (
	"context"
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"
)

func TestDelayDoublesUpToMax(t *testing.T) {
	p := Policy{Min: 3, Max: 20}
	for retry, want := range map[int]time.Duration{-1: 3, 0: 3, 1: 6, 2: 12, 3: 20, 63: 20, 64: 20, math.MaxInt: 20} {
		if got := p.Delay(retry); got != want {
			t.Errorf("Delay(%d) = %d, want %d", retry, got, want)
		}
	}
}

func TestJitterCoversItsRange(t *testing.T) {
	p := Policy{Min: time.Second, Max: time.Second, Jitter: 0.5}
	low, high := time.Hour, time.Duration(0)
	for range 1000 {
		d := p.Delay(0)
		low, high = min(low, d), max(high, d)
	}
	const ms = time.Millisecond
	if low < 500*ms || low > 600*ms || high < 1400*ms || high > 1500*ms {
		t.Errorf("delays range from %v to %v, want about 0.5s to 1.5s", low, high)
	}
}

func TestWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		b := Policy{Min: time.Second, Max: time.Minute}.Start()
		wait := func(want time.Duration, wantErr error) {
			t.Helper()
			start := time.Now()
			if err := b.Wait(ctx); !errors.Is(err, wantErr) || time.Since(start) != want {
				t.Errorf("Wait returned %v after %v, want %v after %v", err, time.Since(start), wantErr, want)
			}
		}
		wait(time.Second, nil)
		wait(2*time.Second, nil)
		b.Reset()
		wait(time.Second, nil)
		wait(time.Second, context.DeadlineExceeded)
	})
}
