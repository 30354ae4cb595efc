package datanode

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// safePermille is the share of committed chunks that must have a confirmed replica.
const safePermille = 999

// SafeMode suspends copying and deletion at the start of a term, so that replicas that have not
// been reported yet are not taken for lost. Once over, it does not return.
type SafeMode struct {
	store   *store.Store
	nodes   *registry.Registry
	log     *slog.Logger
	now     func() time.Time
	started time.Time
	limit   time.Duration
	over    atomic.Bool
}

// NewSafeMode begins a safe mode that lasts for at most limit, or while first reports make progress.
func NewSafeMode(s *store.Store, nodes *registry.Registry, log *slog.Logger, now func() time.Time, limit time.Duration) *SafeMode {
	return &SafeMode{store: s, nodes: nodes, log: log, now: now, started: now(), limit: limit}
}

// Active reports whether safe mode lasts. It must not be called inside Store.Read.
func (s *SafeMode) Active() bool {
	if s.over.Load() {
		return false
	}
	var stats state.Stats
	s.store.Read(func(st *state.State) { stats = st.Stats() })
	committed, confirmed, waited := stats.Chunks-stats.Assigned-stats.Coded+stats.Shards, s.nodes.Held(), s.now().Sub(s.started)
	if confirmed*1000 < committed*safePermille && (waited < s.limit || s.nodes.ReportsAdvance(s.limit)) {
		return true
	}
	if !s.over.Swap(true) {
		event.SafeModeOver(s.log, committed, confirmed, waited)
	}
	return false
}

// Capacity measures the free space of the cluster and tells watchers when it runs out or returns.
// That is only a hint: clients stop buffering writes, but refuse none because of it.
type Capacity struct {
	nodes  *registry.Registry
	policy atomic.Pointer[proto.Policy] // the cluster's default

	mu      sync.Mutex
	full    bool
	changed chan struct{} // closed when full or headroom changes

	headroom          *pb.Headroom // replaced by a change; see headroom.go
	borrowers, shares int
	withheld          uint64
}

// NewCapacity returns a Capacity that is not full until Update says so.
func NewCapacity(nodes *registry.Registry, policy proto.Policy) *Capacity {
	c := &Capacity{nodes: nodes, changed: make(chan struct{})}
	c.SetDefault(policy)
	return c
}

// SetDefault follows the cluster's default policy.
func (c *Capacity) SetDefault(policy proto.Policy) { c.policy.Store(&policy) }

// Default returns the cluster's default policy.
func (c *Capacity) Default() proto.Policy { return *c.policy.Load() }

// Measure returns how much file data the cluster can place under its default policy.
func (c *Capacity) Measure() registry.Capacity {
	return c.nodes.Capacity(c.Default())
}

// Update is Measure that also notifies watchers.
func (c *Capacity) Update() registry.Capacity {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.Measure() // under the lock, so that an older result cannot replace a newer one
	if full := !now.Degraded && (now.FreeBytes == 0 || now.FreeChunks == 0); full != c.full {
		c.full = full
		c.notify()
	}
	c.lend()
	return now
}

// notify needs c.mu.
func (c *Capacity) notify() {
	close(c.changed)
	c.changed = make(chan struct{})
}

// Watch reports whether space or inodes have run out, and each session's share of the rest. It
// returns a channel that is closed when either changes.
func (c *Capacity) Watch() (full bool, headroom *pb.Headroom, changed <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.full, c.headroom, c.changed
}
