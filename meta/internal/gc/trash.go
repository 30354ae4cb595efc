package gc

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// The trash gives way to a write or a repair that lacks space although all deleted data was freed,
// and to a request that a volume's total quota would refuse. It does so by a part at a time, and
// only if it can free enough: see evict.

const (
	expireEvery = time.Second
	// planRest is the pause after a visit of a whole trash, in multiples of its duration. A trash that
	// is at its limit overflows all the time, and must not keep a core busy.
	planRest = 4
	// Below 1/fullShare of free space the cluster counts as full. Above it, a write lacks space because
	// of its storage policy, and the whole trash might go without helping it.
	fullShare = 20
	// yieldShare is the part of the cluster's capacity, or of a quota, that the trash frees at a time.
	yieldShare = 100
	// writeRoom is what a full disk needs to take writes again, unless chunks are smaller.
	writeRoom = 2 << 20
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

// ExpireTrash drops the entries that have expired or exceed a limit, until ctx ends.
func (r *Reaper) ExpireTrash(ctx context.Context) {
	syncx.Every(ctx, expireEvery, nil, func() {
		for dropped := true; dropped && ctx.Err() == nil; {
			c, ages := &state.DropTrash{}, r.Ages()
			var err error
			if r.Store.Read(func(st *state.State) { c.Entries = state.TrashOf(st).Expired(ages) }); len(c.Entries) > 0 {
				_, err = r.Store.Propose(c)
			} else {
				dropped, err = r.dropOverflow(ctx)
			}
			if err != nil {
				r.Log.Warn("cannot expire trash", "error", err)
				return
			}
		}
	})
}

// dropOverflow brings the trash within the first limit that it exceeds.
func (r *Reaper) dropOverflow(ctx context.Context) (dropped bool, err error) {
	var over state.Overflow
	if r.Store.Read(func(st *state.State) { over = state.TrashOf(st).Overflow() }); over.Why == "" {
		return false, nil
	}
	began, frozen := time.Now(), r.Store.Snapshot()
	over, ids := state.PlanOverflow(frozen)
	frozen.Release()
	rested := time.Now().Add(planRest * time.Since(began))
	for batch := range slices.Chunk(ids, state.MaxTrashBatch) {
		var now state.Overflow // the limit may have been raised, or a purge may have made room
		r.Store.Read(func(st *state.State) { now, batch = state.TrashOf(st).Overflow(), st.DroppableTrash(batch) })
		if ctx.Err() != nil || now.Why != over.Why || now.Volume != over.Volume {
			break
		} else if len(batch) == 0 {
			continue
		}
		if err := deleteEarly(r.Store, r.Log, &state.DropTrash{Entries: batch}, batch, over.Why); err != nil {
			return dropped, err
		}
		dropped = true
	}
	return syncx.SleepUntil(ctx, rested) && dropped, nil
}

// deleteEarly logs a command, and reports the entries that it ends before their time.
func deleteEarly(s *store.Store, log *slog.Logger, c state.Command, early []state.TrashID, why string) error {
	var sizes map[string]uint64
	s.Read(func(st *state.State) { sizes = state.TrashOf(st).Sizes(early) })
	if _, err := s.Propose(c); err != nil {
		return err
	}
	for _, path := range slices.Sorted(maps.Keys(sizes)) {
		event.TrashGaveWay(log, path, sizes[path], why)
	}
	return nil
}

// evict is the only way in which other work gets space from the trash. It reports whether it has
// dropped anything.
func (g *Collector) evict(ctx context.Context, e state.Eviction, why string) (dropped bool) {
	frozen := g.cfg.Store.Snapshot()
	ids := state.PlanEviction(frozen, e)
	frozen.Release()
	for batch := range slices.Chunk(ids, state.MaxTrashBatch) {
		if ctx.Err() != nil || deleteEarly(g.cfg.Store, g.cfg.Log, &state.DropTrash{Entries: batch}, batch, why) != nil {
			break
		}
		dropped = true
	}
	return dropped
}

// TrashBytes returns the most that the cluster's trash can free.
func (g *Collector) TrashBytes() (bytes uint64) {
	g.cfg.Store.Read(func(st *state.State) { bytes = st.Retained(0).Evictable() })
	return bytes
}

func (g *Collector) yieldStep(capacity uint64) uint64 {
	return max(capacity/yieldShare, g.cfg.Store.Config().ChunkSize)
}

// yieldTrash frees data for a request that lacks so many bytes, or with 0 an unknown amount. It
// reports whether trying again may help. round is from before the request measured the free space.
func (g *Collector) yieldTrash(ctx context.Context, round, short uint64) bool {
	return g.yielding.run(round, func() bool {
		e, helps := state.Eviction{Need: short, Take: short}, g.cfg.Nodes.Connected
		if short == 0 {
			capacity, chunkSize := g.cfg.UpdateCapacity(), g.cfg.Store.Config().ChunkSize
			if capacity.FreeBytes > capacity.TotalBytes/fullShare && capacity.FreeChunks > 0 {
				return false
			}
			e.Need, e.Take = min(writeRoom, chunkSize), g.yieldStep(capacity.TotalBytes)
			if capacity.FreeChunks == 0 { // any chunk frees an inode
				e.Need = 1
			}
			if full := g.cfg.Nodes.ShortOf(chunkSize); len(full) > 0 {
				helps = func(node proto.NodeID) bool { return slices.Contains(full, node) }
			}
		}
		e.Gain = func(holders []proto.NodeID, bytes, _ uint64) uint64 {
			if slices.ContainsFunc(holders, helps) {
				return bytes
			}
			return 0
		}
		return e.Need <= g.TrashBytes() && !g.spaceMayReturn() && g.evict(ctx, e, "the cluster is full")
	})
}

// spaceMayReturn reports whether the cluster may be full only for as long as a reboot takes.
func (g *Collector) spaceMayReturn() bool {
	all := g.cfg.Nodes.Members(state.Chunk{Chain: g.cfg.Nodes.Topology().Nodes()})
	return slices.ContainsFunc(all, func(m registry.Member) bool { return !m.Decommissioned && health.MayReturn(m) })
}

// YieldToRepair frees a part of the bytes that repair lacks, if the trash can free them all. usable
// says how many of them each chunkserver could take. It reports whether that may have helped.
func (g *Collector) YieldToRepair(ctx context.Context, need uint64, usable map[proto.NodeID]uint64) bool {
	wanted, deficit := maps.Clone(usable), map[proto.NodeID]uint64{}
	for node := range usable {
		deficit[node] = g.cfg.Nodes.ReserveUsed(node)
	}
	gain := func(holders []proto.NodeID, bytes, parts uint64) (sum uint64) {
		var spared uint64
		for _, node := range holders {
			if !g.cfg.Nodes.Connected(node) { // this copy need not be made
				spared += bytes / parts
				continue
			}
			refill := min(bytes/parts, deficit[node])
			room := min(bytes/parts-refill, wanted[node])
			deficit[node], wanted[node] = deficit[node]-refill, wanted[node]-room
			// Refilling a reserve gains nothing yet, but must be part of the plan.
			sum += max(room, min(refill, 1))
		}
		if sum == 0 { // a file does not go only to be spared its own repair
			return 0
		}
		return sum + spared
	}
	return g.yielding.run(g.yielding.round(), func() bool {
		take := min(need, g.yieldStep(g.cfg.UpdateCapacity().TotalBytes))
		return g.evict(ctx, state.Eviction{Need: need, Take: take, Gain: gain}, "repair lacks space")
	})
}

// YieldToQuota frees a volume's trash until its total quota has room for so many bytes, unless all
// of it would be too little. It reports whether trying again may help.
func (g *Collector) YieldToQuota(ctx context.Context, total state.Account, need uint64) (helped bool) {
	select {
	case g.forQuota <- struct{}{}:
		defer func() { <-g.forQuota }()
	case <-ctx.Done():
		return false
	}
	var limit, wanted, most uint64
	g.cfg.Store.Read(func(st *state.State) {
		limit, wanted, most = st.Limit(total).Bytes, st.Usage(total).Bytes+need, st.Retained(total.Volume).Evictable()
	})
	if limit == 0 || wanted <= limit {
		return true
	}
	e := state.Eviction{Volume: total.Volume, Need: wanted - limit, Take: max(wanted-limit, limit/yieldShare)}
	return e.Need <= most && g.evict(ctx, e, "a total quota is reached")
}

// memoryScan has the sequences up to which the trash has nothing left to give: of heavy users, and of
// any. So a refusal does not visit the same entries again.
type memoryScan struct{ heavy, all uint64 }

// YieldToMemory frees the oldest trash of heavy users if they are refused memory, and then that of
// others if everybody is. It frees a little more than is needed.
func (g *Collector) YieldToMemory(ctx context.Context) {
	var scan memoryScan
	select {
	case scan = <-g.forMemory:
		defer func() { g.forMemory <- scan }()
	case <-ctx.Done():
		return
	}
	used, limit := g.cfg.Store.Memory()
	if used < limit.ForHeavy() {
		scan = memoryScan{}
		return
	}
	margin := uint64(limit) / yieldShare
	scan.heavy = g.freeMemory(ctx, scan.heavy, limit.ForHeavy()-margin, limit.Heavy())
	if g.cfg.Store.MemoryFull() {
		scan.all = g.freeMemory(ctx, scan.all, uint64(limit)-margin, 0)
	}
}

// freeMemory drops entries after a sequence until the state is down to goal, and returns how far it got.
func (g *Collector) freeMemory(ctx context.Context, after, goal, minWeight uint64) uint64 {
	for ctx.Err() == nil {
		used, _ := g.cfg.Store.Memory()
		if used <= goal {
			break
		}
		c, next := &state.DropTrash{}, after
		g.cfg.Store.Read(func(st *state.State) { c.Entries, next = state.TrashOf(st).ForMemory(after, used-goal, minWeight) })
		if next == after || len(c.Entries) > 0 && deleteEarly(g.cfg.Store, g.cfg.Log, c, c.Entries, "the masters' memory is full") != nil {
			break
		}
		after = next
	}
	return after
}
