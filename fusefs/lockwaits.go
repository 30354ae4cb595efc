package fusefs

import "sync"

// lockWaits are the calls that may be waiting for a lock. They would hold up a handover for good, so
// they leave the master's queue and are repeated afterwards, by this process or its successor.
type lockWaits struct {
	mu    sync.Mutex
	calls map[*call]bool // true: interrupted
}

func (w *lockWaits) add(c *call) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.calls == nil {
		w.calls = map[*call]bool{}
	}
	w.calls[c] = false
}

// remove reports whether interrupt has cancelled the call.
func (w *lockWaits) remove(c *call) (interrupted bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	defer delete(w.calls, c)
	return w.calls[c]
}

func (w *lockWaits) interrupt() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for c := range w.calls {
		w.calls[c] = true
		c.context()
		c.cancel()
	}
}
