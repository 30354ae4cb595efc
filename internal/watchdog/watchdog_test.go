package watchdog

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// overseen runs an Watchdog that counts its looks, of which each finds busy.
func overseen(t *testing.T, test func(o *Watchdog, looks *atomic.Int64, busy *atomic.Bool)) {
	synctest.Test(t, func(t *testing.T) {
		o, ended := New(), make(chan struct{})
		var looks atomic.Int64
		var busy atomic.Bool
		done := make(chan struct{})
		go func() {
			defer close(done)
			o.Run(ended, func() bool { looks.Add(1); return busy.Load() })
		}()
		test(o, &looks, &busy)
		close(ended)
		<-done
	})
}

func TestItSleepsWhileNothingIsServed(t *testing.T) {
	overseen(t, func(o *Watchdog, looks *atomic.Int64, busy *atomic.Bool) {
		time.Sleep(time.Hour)
		before := looks.Load()
		if time.Sleep(time.Hour); looks.Load() != before {
			t.Errorf("%d looks while nothing came", looks.Load()-before)
		}
		o.Touch()
		if time.Sleep(FirstLook + 1); looks.Load() == before {
			t.Error("no look after a request had come")
		}
	})
}

func TestItLooksOftenAtWhatTakesLong(t *testing.T) {
	overseen(t, func(o *Watchdog, looks *atomic.Int64, busy *atomic.Bool) {
		time.Sleep(time.Hour)
		before := looks.Load()
		busy.Store(true)
		o.Touch()
		if time.Sleep(FirstLook + nextLook + 1); looks.Load() != before+2 {
			t.Errorf("%d looks, not 2", looks.Load()-before)
		}
		time.Sleep(time.Second)
		if got, want := looks.Load()-before, int64(time.Second/nextLook); got < want {
			t.Errorf("%d looks in a second, not %d", got, want)
		}
	})
}

// A request that comes as the last look ends is found.
func TestNoneIsMissed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, ended := New(), make(chan struct{})
		var looks atomic.Int64
		go o.Run(ended, func() bool { return looks.Add(1) == 2 }) // it comes between the first look and the sleep
		if time.Sleep(time.Hour); looks.Load() < 3 {
			t.Errorf("%d looks: the request was left alone", looks.Load())
		}
		close(ended)
	})
}
