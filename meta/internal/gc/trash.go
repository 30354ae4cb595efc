package gc

import (
	"context"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// The trash gives way to a write or a repair that lacks space although all deleted data was freed,
// and to a request that a volume's total quota would refuse. It does so by a part at a time.

const (
	expireEvery = time.Second
	// Below 1/fullShare of free space the cluster counts as full. Above it, a write lacks space because
	// of its storage policy, and the whole trash might go without helping it.
	fullShare = 20
	// yieldShare is the part of the cluster's capacity, or of a quota, that the trash frees at a time.
	yieldShare = 100
)

// yielding lets concurrent callers share one eviction. Its mutex is a leaf.
type yielding struct {
	mu      sync.Mutex
	running bool
	rounds  uint64 // that have freed something
}

func (y *yielding) round() uint64 {
	y.mu.Lock()
	defer y.mu.Unlock()
	return y.rounds
}

// run calls evict unless another eviction runs, or has ended since round. It reports whether space
// may have been freed since then.
func (y *yielding) run(round uint64, evict func() bool) (freed bool) {
	y.mu.Lock()
	outdated := y.running || y.rounds != round
	y.running = y.running || !outdated
	if y.mu.Unlock(); outdated {
		return true
	}
	freed = evict()
	y.mu.Lock()
	defer y.mu.Unlock()
	if y.running = false; freed {
		y.rounds++
	}
	return freed
}

// ExpireTrash drops the entries that are due, until ctx ends.
func (r *Reaper) ExpireTrash(ctx context.Context) {
	syncx.Every(ctx, expireEvery, nil, func() {
		for ctx.Err() == nil {
			c, ages := &state.DropTrash{}, r.Ages()
			if r.Store.Read(func(st *state.State) { c.Entries = ages.DueTrash(st) }); len(c.Entries) == 0 {
				return
			}
			if _, err := r.Store.Propose(c); err != nil {
				r.Log.Warn("cannot expire trash", "error", err)
				return
			}
		}
	})
}

// evict drops entries until lacking returns 0 or the trash cannot help, and reports whether it has
// dropped any. lacking runs inside Store.Read, and is told how much has been freed.
func (g *Collector) evict(ctx context.Context, e state.Eviction, why string, lacking func(st *state.State, freed uint64) uint64) bool {
	var freed uint64
	byPath := map[string]uint64{}
	for ctx.Err() == nil {
		c, path, bytes := &state.DropTrash{}, "", uint64(0)
		g.cfg.Store.Read(func(st *state.State) {
			if e.Bytes = lacking(st, freed); e.Bytes > 0 {
				var from uint32
				c.Entries, from, bytes = st.Evict(e)
				v, _ := st.Volume(from)
				path, _ = st.PathBelow(proto.RootInode, v.Root)
			}
		})
		if len(c.Entries) == 0 {
			break
		}
		if _, err := g.cfg.Store.Propose(c); err != nil {
			break
		}
		freed, byPath[path] = freed+bytes, byPath[path]+bytes
	}
	for path, bytes := range byPath {
		event.TrashGaveWay(g.cfg.Log, path, bytes, why)
	}
	return len(byPath) > 0
}

func upTo(bytes uint64) func(*state.State, uint64) uint64 {
	return func(_ *state.State, freed uint64) uint64 { return bytes - min(bytes, freed) }
}

// TrashBytes returns the size of the cluster's trash.
func (g *Collector) TrashBytes() (bytes uint64) {
	g.cfg.Store.Read(func(st *state.State) { bytes = st.Retained(0).Trash })
	return bytes
}

func (g *Collector) yieldStep(capacity uint64) uint64 {
	return max(capacity/yieldShare, g.cfg.Store.Config().ChunkSize)
}

// yieldTrash frees data for a request that lacks so many bytes, or with 0 an unknown amount. It
// reports whether trying again may help. round is from before the request measured the free space.
func (g *Collector) yieldTrash(ctx context.Context, round, short uint64) bool {
	return g.yielding.run(round, func() bool {
		switch capacity := g.cfg.UpdateCapacity(); {
		case short > g.TrashBytes(): // it would fail anyway
			return false
		case short == 0 && (capacity.FreeBytes <= capacity.TotalBytes/fullShare || capacity.FreeChunks == 0):
			short = g.yieldStep(capacity.TotalBytes)
		}
		return g.evict(ctx, state.Eviction{}, "the cluster is full", upTo(short))
	})
}

// YieldToRepair frees some of the bytes that repair lacks on some chunkservers, and reports whether
// that may have helped.
func (g *Collector) YieldToRepair(ctx context.Context, nodes []proto.NodeID, bytes uint64) bool {
	return g.yielding.run(g.yielding.round(), func() bool {
		bytes = min(bytes, g.yieldStep(g.cfg.UpdateCapacity().TotalBytes))
		return g.evict(ctx, state.Eviction{On: nodes}, "repair lacks space", upTo(bytes))
	})
}

// YieldToQuota frees a volume's trash until its total quota has room for so many bytes, unless all
// of it would be too little. It reports whether trying again may help.
func (g *Collector) YieldToQuota(ctx context.Context, total state.Account, need uint64) (helped bool) {
	dropped := g.evict(ctx, state.Eviction{Volume: total.Volume}, "a total quota is reached", func(st *state.State, _ uint64) uint64 {
		limit, wanted := st.Limit(total).Bytes, st.Usage(total).Bytes+need
		if helped = limit == 0 || wanted <= limit; helped || wanted-limit > st.Retained(total.Volume).Trash {
			return 0
		}
		return max(wanted-limit, limit/yieldShare)
	})
	return helped || dropped
}
