package freshness

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
)

// Config holds the settings of a Guard.
type Config struct {
	FS     disk.FS
	Dir    string // the master's directory
	Logger *slog.Logger
	// Wait bounds the wait for absent chunkservers. One that arrives later is still checked.
	Wait time.Duration
	// Disputed reports whether a chunkserver works for a master that was restored later. It may be nil.
	Disputed func() bool
	// Dial connects to a chunkserver, to learn whether it runs. It may be nil.
	Dial func(ctx context.Context, address string) (net.Conn, error)
}

// Guard holds one term's verdict on whether the master's directory is the newest one.
type Guard struct {
	cfg       Config
	store     *store.Store
	node      *consensus.Node
	term      uint64 // Raft's
	stopping  <-chan struct{}
	epoch     proto.Epoch
	restored  proto.Epoch // of the latest restore, or 0
	history   epochHistory
	announcer *announcer

	ready     chan struct{} // closed when waiting ends
	confirmed atomic.Bool
	stale     atomic.Pointer[string] // the reason
	visited   atomic.Bool            // a chunkserver has asked to register
	running   atomic.Pointer[string] // the address of one that runs; see deserted.go

	introduced    chan struct{} // closed when running chunkservers have had time to call; see unmounted.go
	hasForeigners atomic.Bool

	mu      sync.Mutex // protects the fields below and the closing of ready and introduced
	foreign map[foreigner]bool
	voters  map[proto.NodeID]bool // chunkservers in service at the start; true: agreed
}

// Begin logs a new epoch and returns its guard, whose goroutines run in tasks.
func Begin(st *store.Store, tasks *syncx.Group, cfg Config) (*Guard, error) {
	g := &Guard{
		cfg: cfg, store: st, stopping: tasks.Done(), announcer: newAnnouncer(), restored: st.LastRestore().Epoch,
		ready: make(chan struct{}), voters: map[proto.NodeID]bool{},
		node: st.Group().Node(), term: st.Status().Term, foreign: map[foreigner]bool{}, introduced: make(chan struct{}),
	}
	if err := g.beginEpoch(); err != nil {
		return nil, err
	}
	var addresses []string
	st.Read(func(st *state.State) {
		for _, n := range st.Nodes() {
			if !n.Decommissioned {
				g.voters[n.ID], addresses = false, append(addresses, n.Address)
			}
		}
	})
	g.decide(false)
	tasks.Go(g.announcer.run)
	tasks.Go(g.watchMasters)
	tasks.Go(g.awaitForeigners)
	if cfg.Dial != nil {
		tasks.Go(func(ctx context.Context) { g.watchDeserters(ctx, addresses) })
	}
	tasks.Go(func(ctx context.Context) {
		select {
		case <-g.ready:
		case <-ctx.Done():
		case <-time.After(cfg.Wait):
			g.stopWaiting()
		}
	})
	return g, nil
}

func (g *Guard) waiting() bool {
	select {
	case <-g.ready:
		return false
	default:
		return true
	}
}

// decide needs mu.
func (g *Guard) decide(stopWaiting bool) {
	missing := 0
	for _, agreed := range g.voters {
		if !agreed {
			missing++
		}
	}
	if missing > 0 && g.waiting() && !stopWaiting {
		return
	}
	if missing == 0 || 2*missing < len(g.voters) {
		g.confirmed.Store(true)
	}
	if g.waiting() {
		close(g.ready)
	}
}

// agree records that a chunkserver knows nothing newer, or that an operator has written it off.
func (g *Guard) agree(node proto.NodeID) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if _, votes := g.voters[node]; votes {
		g.voters[node] = true
		g.decide(false)
	}
}

func (g *Guard) stopWaiting() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.decide(true)
}

// markStale keeps the first reason.
func (g *Guard) markStale(peer, evidence string) {
	reason := fmt.Sprintf("this master was started with an older copy of its directory (%s %s): "+
		"stop it and start it with the newest. If that is lost, use 'distrifs restore' on this "+
		"directory or a backup to give up all later changes", peer, evidence)
	if len(g.node.View().Members) > 1 {
		reason = fmt.Sprintf("a master was started with an older copy of its directory, and the leader lacks records (%s %s): "+
			"start the masters that are down, and see in 'distrifs masters list' whether one has them. "+
			"Then use 'distrifs restore' on its directory, or else on the newest discarded-*.log file or directory of a master", peer, evidence)
	}
	if g.stale.CompareAndSwap(nil, &reason) {
		g.refuse(reason)
	}
	g.stopWaiting()
}

func (g *Guard) refuse(reason string) {
	g.node.MarkStale(g.term)
	g.cfg.Logger.ErrorContext(event.Says("master {self} does not trust {dir}"), "refusing to serve", "dir", g.cfg.Dir, "reason", reason)
}

// watchMasters marks the directory stale when another master has records that it lacks. That reason
// replaces any other, because it says where they are.
func (g *Guard) watchMasters(ctx context.Context) {
	for {
		changed := g.node.Changed()
		if address := g.memberAhead(); address != "" {
			reason := fmt.Sprintf("the master at %s has committed records that the others lack, because one of them was started with an "+
				"older copy of its directory: stop all masters and use 'distrifs restore' on the directory of %[1]s. "+
				"To give those records up instead, stop that master, restart the others and replace it", address)
			g.stale.Store(&reason)
			g.refuse(reason)
			g.stopWaiting()
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// memberAhead returns the address of a master whose state does not precede this one, if any.
func (g *Guard) memberAhead() string {
	view := g.node.View()
	for _, m := range view.Members {
		// A follower may apply this epoch's records first, and those of a later leader too.
		if proto.Epoch(m.Report.GetPosition().GetEpoch()) != g.epoch && g.store.Group().Lacks(m) && g.store.Leadership().Confirm() {
			return m.Address
		}
	}
	return view.Refuser
}

// IsConfirmed reports whether the master may delete replicas and have its epoch stored.
func (g *Guard) IsConfirmed() bool { return g.confirmed.Load() && g.stale.Load() == nil }

// StaleReason is empty unless the directory is stale.
func (g *Guard) StaleReason() string {
	if reason := g.stale.Load(); reason != nil {
		return *reason
	}
	return ""
}

// Await returns nil once the master may serve. A stale master answers Unavailable, so that peers
// keep retrying and continue when the newest directory is started.
func (g *Guard) Await(ctx context.Context) error {
	if g.waiting() {
		select {
		case <-g.ready:
		case <-g.stopping:
			return wire.Stopping("")
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if reason := g.StaleReason(); reason != "" {
		return proto.E(proto.Unavailable, "", "", reason)
	}
	if !g.confirmed.Load() && g.cfg.Disputed != nil && g.cfg.Disputed() {
		return proto.E(proto.Unavailable, "", "", "the cluster has been restored, and some chunkservers work for another master: "+
			"use that one; this one serves only once most chunkservers have registered here")
	}
	return nil
}

// Applied must be called from the store's observer. Confirming by use lets a cluster that has lost
// half of its chunkservers continue.
func (g *Guard) Applied(c state.Command, r *state.Result) {
	if len(r.Chunks) > 0 && state.SessionOf(c) != 0 {
		g.confirmed.Store(true)
	}
	effects := state.EffectsOf(c)
	if effects.Restores { // every chunkserver has agreed or was written off
		g.confirmed.Store(true)
	}
	if c := effects.Operates; c != nil && r.Kind == proto.OK && c.Move == state.Decommission && c.On {
		g.agree(c.Node)
	}
	g.announcer.applied(c)
}
