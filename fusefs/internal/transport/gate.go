package transport

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

var errPaused = errors.New("reading is paused")

// gate counts the readers that are reading or handling a request, and can keep new ones out.
type gate struct {
	inside atomic.Int64
	closed atomic.Bool
	mu     sync.RWMutex // write-locked while it is closed
}

func (g *gate) tryEnter() bool {
	if g.inside.Add(1); !g.closed.Load() {
		return true
	}
	g.leave()
	return false
}

func (g *gate) leave() { g.inside.Add(-1) }

func (g *gate) awaitOpen() {
	g.mu.RLock()
	defer g.mu.RUnlock()
}

// Pause stops reading requests until resume is called. The kernel queues them meanwhile.
func (d *Device) Pause() (resume func()) {
	g := &d.gate
	g.mu.Lock()
	g.closed.Store(true)
	return func() {
		g.closed.Store(false)
		g.mu.Unlock()
	}
}

// Paused reports whether a Pause is in effect.
func (d *Device) Paused() bool { return d.gate.closed.Load() }

// Drain waits, during a Pause, until all requests are answered or set aside. That may take for good: a
// handler can depend on a request that has not been read.
func (d *Device) Drain(ctx context.Context) error {
	for d.gate.inside.Load() > 0 && ctx.Err() == nil {
		time.Sleep(time.Millisecond / 2)
	}
	return ctx.Err()
}

// SetAside runs wait in a handler that has had no effect so far, so that a successor may repeat its
// request instead. It does not return during a Pause.
func (d *Device) SetAside(number uint64, wait func()) {
	d.WillBlock(number)
	d.gate.leave()
	for wait(); !d.gate.tryEnter(); {
		d.gate.awaitOpen()
	}
}
