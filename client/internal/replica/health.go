package replica

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

const (
	costUnit = 64 << 10 // bytes that take about as long as the round trip itself

	// A read is hedged after the time that the best replica needs at worst, within bounds.
	minHedgeDelay     = 50 * time.Millisecond
	maxHedgeDelay     = time.Second
	defaultHedgeDelay = 300 * time.Millisecond // before any replica has answered
	hedgeDeviations   = 4                      // above the mean

	// One read in hedgeShare may be hedged, and hedgeBurst more after a quiet period. That bounds
	// the extra load when all servers are slow.
	hedgeShare = 20
	hedgeBurst = 10
)

// penalty is how long a chunkserver is tried last after consecutive failures.
var penalty = backoff.Policy{Min: 500 * time.Millisecond, Max: 10 * time.Second}

// health tracks the latency, load and failures of chunkservers, and the budget for hedged reads.
type health struct {
	random func() float64 // in [0, 1)

	mu      sync.Mutex
	nodes   map[proto.NodeID]*nodeHealth
	streams []*stream // the most recently used is last
	hedges  float64   // reads that may be hedged
}

type nodeHealth struct {
	cost      float64 // smoothed seconds per request and per costUnit; 0: unknown
	deviation float64 // of cost, smoothed
	inflight  int
	failures  int       // since the last success
	until     time.Time // end of the penalty
}

func newHealth() *health {
	return &health{nodes: map[proto.NodeID]*nodeHealth{}, random: rand.Float64, hedges: hedgeBurst}
}

// node needs h.mu.
func (h *health) node(id proto.NodeID) *nodeHealth {
	n := h.nodes[id]
	if n == nil {
		n = &nodeHealth{}
		h.nodes[id] = n
	}
	return n
}

// order sorts the replicas that have an address by expected latency, penalized ones last.
func (h *health) order(chain []pipeline.Hop) []pipeline.Hop {
	type ranked struct {
		hop       pipeline.Hop
		penalized int
		latency   float64
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	ranks := make([]ranked, 0, len(chain))
	for _, hop := range chain {
		if hop.Address == "" {
			continue
		}
		n := h.node(hop.Node)
		jitter := 0.75 + 0.5*h.random() // spreads the load over equal replicas
		rank := ranked{hop: hop, latency: jitter * (n.cost + 1e-6) * float64(1+n.inflight)}
		if n.until.After(now) {
			rank.penalized = 1
		}
		ranks = append(ranks, rank)
	}
	slices.SortFunc(ranks, func(a, b ranked) int {
		return cmp.Or(a.penalized-b.penalized, cmp.Compare(a.latency, b.latency))
	})
	order := make([]pipeline.Hop, len(ranks))
	for k, rank := range ranks {
		order[k] = rank.hop
	}
	return order
}

// penalized reports whether a chunkserver has failed recently.
func (h *health) penalized(id proto.NodeID) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.node(id).until.After(time.Now())
}

// outcome is how a read ended.
type outcome int

const (
	succeeded outcome = iota
	failed
	abandoned // by its caller, which says nothing about the server
)

func (h *health) begin(id proto.NodeID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.node(id).inflight++
}

// end records a read of n bytes.
func (h *health) end(id proto.NodeID, how outcome, n int, took time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	node := h.node(id)
	node.inflight--
	switch how {
	case failed:
		node.until = time.Now().Add(penalty.Delay(node.failures))
		node.failures++
	case succeeded:
		node.failures, node.until = 0, time.Time{}
		cost := took.Seconds() / (1 + float64(n)/costUnit)
		if node.cost == 0 {
			node.cost, node.deviation = cost, cost/2
		}
		node.deviation += (math.Abs(cost-node.cost) - node.deviation) / 8
		node.cost += (cost - node.cost) / 8
	}
}

// hedgeDelay returns how long to wait for n bytes before asking a second replica. Each call adds
// to the budget for hedged reads.
func (h *health) hedgeDelay(replicas []pipeline.Hop, n int) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.hedges = min(h.hedges+1.0/hedgeShare, hedgeBurst)
	best := math.Inf(1)
	for _, hop := range replicas {
		if node := h.node(hop.Node); node.cost > 0 {
			best = min(best, node.cost+hedgeDeviations*node.deviation)
		}
	}
	if math.IsInf(best, 1) {
		return defaultHedgeDelay
	}
	seconds := best * (1 + float64(n)/costUnit)
	return max(minHedgeDelay, min(maxHedgeDelay, time.Duration(seconds*float64(time.Second))))
}

// allowHedge takes one hedged read from the budget.
func (h *health) allowHedge() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.hedges < 1 {
		return false
	}
	h.hedges--
	return true
}
