package watchdog

import (
	"sync/atomic"
	"time"
)

const (
	FirstLook = 10 * time.Millisecond // after a request has come,
	nextLook  = time.Millisecond      // and after each look that found one being served
)

// Watchdog calls a function that looks. Touch may be called by anybody, Run once.
type Watchdog struct {
	asleep atomic.Bool
	wake   chan struct{} // has one when it is to wake up
}

// New makes one that is awake.
func New() *Watchdog { return &Watchdog{wake: make(chan struct{}, 1)} }

// Touch is called when a request is being served, and a look would find it.
func (o *Watchdog) Touch() {
	if o.asleep.Load() && o.asleep.CompareAndSwap(true, false) {
		o.wake <- struct{}{}
	}
}

// Run calls look until ended is closed; it tells whether any request is being served.
func (o *Watchdog) Run(ended <-chan struct{}, look func() (busy bool)) {
	next := time.NewTimer(FirstLook)
	defer next.Stop()
	for {
		select {
		case <-next.C:
		case <-ended:
			return
		}
		if look() {
			next.Reset(nextLook)
			continue
		}
		if !o.sleep(ended, look) {
			return
		}
		next.Reset(FirstLook)
	}
}

// sleep waits for the next request; false: there will be none.
func (o *Watchdog) sleep(ended <-chan struct{}, look func() (busy bool)) bool {
	o.asleep.Store(true)
	if look() && o.asleep.CompareAndSwap(true, false) { // it came before it could see us asleep
		return true
	}
	select {
	case <-o.wake:
		return true
	case <-ended:
		return false
	}
}
