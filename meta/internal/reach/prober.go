package reach

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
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
	turn    int // rotates the witnesses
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
		if r.doubted = r.doubted || peer.Doubted; r.isDue(now) {
			due = append(due, peer)
		}
	}
	slices.SortStableFunc(due, func(a, b registry.Peer) int { return p.records[a.Node].due.Compare(p.records[b.Node].due) })
	return due[:min(len(due), limit)]
}

// witnesses chooses them on distinct hosts other than the target's, because the chunkservers of one
// host share its network. Only if that gives fewer than two does it take any.
func (p *Prober) witnesses(peers []registry.Peer, target registry.Peer) []proto.NodeID {
	p.turn++
	var apart, others []proto.NodeID
	hosts := []int{target.Host}
	for i := 0; i < len(peers) && len(apart) < maxWitnesses; i++ {
		switch w := peers[(p.turn+i)%len(peers)]; {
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
		if passed, _ := p.ask(ctx, witnesses[:1], theTarget, probeLimit); passed > 0 {
			return reached
		}
	}
	switch passed, failed := p.ask(ctx, witnesses, theTarget, probeLimit); {
	case passed > failed:
		return reached
	case passed > 0 || failed < 2:
		return unknown
	}
	theNext := func(i int) proto.NodeID { return witnesses[(i+1)%len(witnesses)] }
	if passed, _ := p.ask(ctx, witnesses, theNext, controlLimit); passed > 0 {
		return missed
	}
	return unknown
}

// ask has all witnesses probe at once, and counts their testimony.
func (p *Prober) ask(ctx context.Context, witnesses []proto.NodeID, target func(i int) proto.NodeID, limit time.Duration) (passed, failed int32) {
	var yes, no atomic.Int32
	syncx.Each(witnesses, len(witnesses), func(i int, witness proto.NodeID) {
		if ok, err := p.cfg.Probe(ctx, witness, target(i), limit); ok {
			yes.Add(1)
		} else if err == nil {
			no.Add(1)
		}
	})
	return yes.Load(), no.Load()
}

func (p *Prober) judge(r round) {
	node := r.target.Node
	unreachable := p.records[node].judge(p.cfg.Now(), r.target.Heard, r.outcome, r.target.Unreachable)
	if !p.cfg.Nodes.SetUnreachable(node, unreachable) {
		return
	}
	if unreachable {
		p.cfg.Log.Warn("chunkserver is unreachable", "node", node, "address", r.target.Address)
	} else {
		p.cfg.Log.Info("chunkserver is trusted again", "node", node, "address", r.target.Address)
	}
	syncx.Notify(p.cfg.RepairWake)
}
