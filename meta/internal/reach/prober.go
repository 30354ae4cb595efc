package reach

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

const (
	probeLimit   = 3 * time.Second
	controlLimit = probeLimit / 3 // between witnesses
	maxWitnesses = 3
	maxRounds    = 64 // at a time
)

// Config holds the dependencies of a Prober. All fields are required.
type Config struct {
	Nodes interface {
		Peers() []registry.Peer
		SetUnreachable(id proto.NodeID, unreachable bool) (changed bool)
	}
	// Probe fails if the witness has not testified.
	Probe      func(ctx context.Context, witness, target proto.NodeID, limit time.Duration) (reached bool, err error)
	Log        *slog.Logger
	Now        func() time.Time
	RepairWake chan<- struct{}
}

// Prober has the chunkservers probe each other for one term of leadership.
type Prober struct {
	cfg     Config
	records map[proto.NodeID]*record
	turn    atomic.Uint32 // rotates the witnesses
}

// New returns a Prober that does nothing until Run is called.
func New(cfg Config) *Prober { return &Prober{cfg: cfg, records: map[proto.NodeID]*record{}} }

type round struct {
	target  registry.Peer
	outcome outcome
}

// Run probes until ctx ends.
func (p *Prober) Run(ctx context.Context) {
	var rounds sync.WaitGroup
	defer rounds.Wait()
	ticker := time.NewTicker(againAfter)
	defer ticker.Stop()
	finished := make(chan round, maxRounds)
	for running := 0; ; {
		select {
		case <-ctx.Done():
			return
		case r := <-finished:
			running--
			p.judge(r)
		case <-ticker.C:
			peers := p.cfg.Nodes.Peers()
			for _, target := range p.due(peers, maxRounds-running) {
				r, witnesses := p.records[target.Node], p.witnesses(peers, target)
				routine := !r.doubted && !target.Unreachable && r.failingSince.IsZero()
				r.running, r.doubted = true, false
				running++
				rounds.Go(func() { finished <- round{target, p.examine(ctx, target.Node, witnesses, routine)} })
			}
		}
	}
}

// due returns up to limit chunkservers that need a round, the longest overdue first.
func (p *Prober) due(peers []registry.Peer, limit int) (due []registry.Peer) {
	now := p.cfg.Now()
	for _, peer := range peers {
		r := p.records[peer.Node]
		if r == nil {
			r = &record{due: now.Add(firstAfter)}
			p.records[peer.Node] = r
		}
		r.doubted, r.failures = r.doubted || peer.Unreachable || peer.Failures != r.failures, peer.Failures
		if r.isDue(now) {
			due = append(due, peer)
		}
	}
	slices.SortStableFunc(due, func(a, b registry.Peer) int { return p.records[a.Node].due.Compare(p.records[b.Node].due) })
	return due[:min(len(due), limit)]
}

// witnesses chooses them on distinct hosts other than the target's, because the chunkservers of one
// host share its network. Only if that gives fewer than two does it take any.
func (p *Prober) witnesses(peers []registry.Peer, target registry.Peer) []proto.NodeID {
	turn := int(p.turn.Add(1) % uint32(len(peers)))
	var apart, others []proto.NodeID
	hosts := []int{target.Host}
	for i := 0; i < len(peers) && len(apart) < maxWitnesses; i++ {
		switch w := peers[(turn+i)%len(peers)]; {
		case w.Node == target.Node || !w.CanProbe || w.Unreachable:
		case slices.Contains(hosts, w.Host):
			others = append(others, w.Node)
		default:
			apart, hosts = append(apart, w.Node), append(hosts, w.Host)
		}
	}
	if len(apart) >= 2 {
		return apart
	}
	return append(apart, others[:min(len(others), maxWitnesses-len(apart))]...)
}

// examine runs one round. A routine one is over if the first witness succeeds.
func (p *Prober) examine(ctx context.Context, target proto.NodeID, witnesses []proto.NodeID, routine bool) outcome {
	if len(witnesses) == 0 {
		return unwitnessed
	}
	theTarget := func(int) proto.NodeID { return target }
	if routine {
		if passed, _ := p.ask(ctx, witnesses[:1], theTarget, probeLimit, 1); passed > 0 {
			return reached
		}
	}
	switch passed, failed := p.ask(ctx, witnesses, theTarget, probeLimit, maxWitnesses); {
	case passed > failed:
		return reached
	case passed > 0 || failed < 2:
		return unknown
	}
	if p.reachEachOther(ctx, witnesses) {
		return missed
	}
	return unknown
}

func (p *Prober) reachEachOther(ctx context.Context, witnesses []proto.NodeID) bool {
	passed, _ := p.ask(ctx, witnesses, func(i int) proto.NodeID { return witnesses[(i+1)%len(witnesses)] }, controlLimit, 1)
	return passed > 0
}

// Expose examines a chunkserver that is about to become the only source of a chunk, and reports
// whether it has condemned it. One round suffices, because the chain's failure was the first. A
// healthy one costs a single probe.
func (p *Prober) Expose(ctx context.Context, node proto.NodeID) bool {
	peers := p.cfg.Nodes.Peers()
	i := slices.IndexFunc(peers, func(peer registry.Peer) bool { return peer.Node == node && !peer.Unreachable })
	if i < 0 {
		return false
	}
	witnesses := p.witnesses(peers, peers[i])
	if len(witnesses) < 2 {
		return false
	}
	passed, failed := p.ask(ctx, witnesses, func(int) proto.NodeID { return node }, probeLimit, 1)
	return passed == 0 && failed >= 2 && p.reachEachOther(ctx, witnesses) && p.announce(peers[i], true)
}

// ask has all witnesses probe at once, and counts their testimony until enough have passed.
func (p *Prober) ask(ctx context.Context, witnesses []proto.NodeID, target func(i int) proto.NodeID, limit time.Duration, enough int32) (passed, failed int32) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var yes, no atomic.Int32
	syncx.Each(witnesses, len(witnesses), func(i int, witness proto.NodeID) {
		if ok, err := p.cfg.Probe(ctx, witness, target(i), limit); ok {
			if yes.Add(1) == enough {
				cancel()
			}
		} else if err == nil {
			no.Add(1)
		}
	})
	return yes.Load(), no.Load()
}

func (p *Prober) judge(r round) {
	was := r.target.Unreachable
	if p.records[r.target.Node].judge(p.cfg.Now(), r.target.Heard, r.outcome, was) != was {
		p.announce(r.target, !was)
	}
}

func (p *Prober) announce(peer registry.Peer, unreachable bool) (changed bool) {
	switch {
	case !p.cfg.Nodes.SetUnreachable(peer.Node, unreachable):
		return false
	case unreachable:
		event.ChunkserverUnreachable(p.cfg.Log, peer.Node, peer.Address)
	default:
		event.ChunkserverTrusted(p.cfg.Log, peer.Node, peer.Address)
	}
	syncx.Notify(p.cfg.RepairWake)
	return true
}
