package freshness

import (
	"context"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

const (
	announceEvery = 25 * time.Millisecond  // between rounds while the log keeps growing
	announceCost  = 500 * time.Microsecond // pause per message: at most 2,000 a second in total
)

// announcer tells streams when to send the log position to their peers, who keep it as evidence
// against stale directories. Chunkservers hear of every change, a client only of its own.
type announcer struct {
	changed chan struct{} // the log has grown
	urgent  chan struct{} // a session began or ended: a command may be all that a copy lacks

	mu      sync.Mutex // a leaf
	streams map[proto.SessionID]map[chan struct{}]bool
	pending map[proto.SessionID]bool
}

// AllChanges subscribes to the changes of all sessions and of the master itself.
const AllChanges proto.SessionID = 0

func newAnnouncer() *announcer {
	return &announcer{
		changed: make(chan struct{}, 1), urgent: make(chan struct{}, 1),
		streams: map[proto.SessionID]map[chan struct{}]bool{}, pending: map[proto.SessionID]bool{},
	}
}

// Subscribe returns a channel that fires when Position should be sent after changes by a session.
func (g *Guard) Subscribe(id proto.SessionID) (due <-chan struct{}, cancel func()) {
	a, stream := g.announcer, make(chan struct{}, 1)
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.streams[id] == nil {
		a.streams[id] = map[chan struct{}]bool{}
	}
	a.streams[id][stream] = true
	if id == AllChanges {
		syncx.Notify(a.changed)
	}
	return stream, func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		if delete(a.streams[id], stream); len(a.streams[id]) == 0 {
			delete(a.streams, id)
		}
	}
}

func (a *announcer) applied(c state.Command) {
	a.mu.Lock()
	a.pending[state.SessionOf(c)] = true
	a.mu.Unlock()
	syncx.Notify(a.changed)
	if state.EffectsOf(c).OpensOrClosesSession {
		syncx.Notify(a.urgent)
	}
}

func (a *announcer) run(ctx context.Context) {
	sleep := func(timeout <-chan time.Time, wake <-chan struct{}) {
		select {
		case <-timeout:
		case <-wake:
		case <-ctx.Done():
		}
	}
	for ctx.Err() == nil {
		sleep(nil, a.changed)
		sleep(time.After(time.Duration(a.round())*announceCost), nil)
		sleep(time.After(announceEvery), a.urgent)
	}
}

func (a *announcer) round() (messages int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.pending[AllChanges] = true
	for id := range a.pending {
		for stream := range a.streams[id] {
			syncx.Notify(stream)
			messages++
		}
	}
	clear(a.pending)
	return messages
}
