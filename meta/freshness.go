package meta

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
)

// freshness is the verdict on whether the master's directory is the newest one.
//
//   - waiting: requests wait until every chunkserver has stated what it knows, or briefly if
//     some are down.
//   - provisional: the master serves, but chunkservers do not store its epoch and nothing is
//     deleted, so they can still return to another directory.
//   - confirmed: a majority knew nothing newer, or file data now depends on this log.
//   - stale: a peer knew something newer. The master serves only Status until it is stopped.
type freshness struct {
	ready     chan struct{} // closed when waiting ends
	stopping  <-chan struct{}
	confirmed atomic.Bool
	stale     atomic.Pointer[string] // the reason

	mu     sync.Mutex            // a leaf; protects voters and the closing of ready
	voters map[proto.NodeID]bool // chunkservers in service at the start; true: agreed
}

func newFreshness(nodes []state.NodeInfo, stopping <-chan struct{}) *freshness {
	f := &freshness{ready: make(chan struct{}), stopping: stopping, voters: map[proto.NodeID]bool{}}
	for _, n := range nodes {
		if !n.Decommissioned {
			f.voters[n.ID] = false
		}
	}
	f.decide(false)
	return f
}

func (f *freshness) waiting() bool {
	select {
	case <-f.ready:
		return false
	default:
		return true
	}
}

// decide needs mu.
func (f *freshness) decide(stopWaiting bool) {
	missing := 0
	for _, agreed := range f.voters {
		if !agreed {
			missing++
		}
	}
	if missing > 0 && f.waiting() && !stopWaiting {
		return
	}
	if missing == 0 || 2*missing < len(f.voters) {
		f.confirm()
	}
	if f.waiting() {
		close(f.ready)
	}
}

// agree records that a chunkserver knows nothing newer, or that an operator has written it off.
func (f *freshness) agree(node proto.NodeID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, votes := f.voters[node]; votes {
		f.voters[node] = true
		f.decide(false)
	}
}

func (f *freshness) stopWaiting() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.decide(true)
}

func (f *freshness) confirm() { f.confirmed.Store(true) }

func (f *freshness) isConfirmed() bool { return f.confirmed.Load() && f.stale.Load() == nil }

// markStale keeps the first reason and reports whether this is it.
func (f *freshness) markStale(reason string) bool {
	defer f.stopWaiting()
	return f.stale.CompareAndSwap(nil, &reason)
}

// staleReason is empty unless the directory is stale.
func (f *freshness) staleReason() string {
	if reason := f.stale.Load(); reason != nil {
		return *reason
	}
	return ""
}

// await returns nil once the master may serve. A stale master answers Unavailable, so that peers
// keep retrying and continue when the newest directory is started.
func (f *freshness) await(ctx context.Context) error {
	if f.waiting() {
		select {
		case <-f.ready:
		case <-f.stopping:
			return proto.E(proto.Unavailable, "", "", "the master is being stopped")
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if reason := f.staleReason(); reason != "" {
		return proto.E(proto.Unavailable, "", "", reason)
	}
	return nil
}
