package repair

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// Rebalancing moves replicas from the fullest chunkserver to those that are emptier than the
// cluster as a whole, and ends when all are within the tolerance of that. A batch is half of the
// excess, shared out by what each target lacks. To avoid oscillation, the next batch waits until the
// old replicas are deleted and heartbeats have reported the result. Hot and under-replicated chunks
// are waited for, but only while something is still being copied.
const (
	tolerance    = proto.BalanceTolerance
	maxBatch     = 1 << 15      // chunks
	maxLooked    = 4 * maxBatch // chunks on the source that a batch is chosen from
	maxTargets   = 16           // that are considered for one chunk, the emptiest first
	stalledAfter = time.Minute
)

// imbalance describes one batch.
type imbalance struct {
	from   proto.NodeID
	excess uint64 // bytes to move
	to     []registry.Use
	share  float64 // of from that is used
	used   uint64  // bytes on from
}

// findImbalance returns false if the chunkservers are balanced.
func findImbalance(uses []registry.Use) (b imbalance, ok bool) {
	if len(uses) < 2 {
		return imbalance{}, false
	}
	var all registry.Use
	for _, use := range uses {
		all.Total, all.Used = all.Total+use.Total, all.Used+use.Used
	}
	mean := all.Share()
	fullest, emptiest := uses[0], uses[0].Share()
	for _, use := range uses {
		if use.Share() >= fullest.Share() {
			fullest = use
		}
		emptiest = min(emptiest, use.Share())
		if use.Share() < mean {
			b.to = append(b.to, use)
		}
	}
	if fullest.Share()-mean <= tolerance && mean-emptiest <= tolerance {
		return imbalance{}, false
	}
	slices.SortStableFunc(b.to, func(a, b registry.Use) int { return cmp.Compare(a.Share(), b.Share()) })
	b.from, b.share, b.excess = fullest.Node, fullest.Share(), uint64((fullest.Share()-mean)*float64(fullest.Total)/2)
	b.used = fullest.Used
	return b, true
}

// rebalancer is the progress of a rebalance.
type rebalancer struct {
	nextBatch    time.Time         // when heartbeats will show the effect of the last batch
	repaired     uint64            // the queue's count at the last scan
	lastProgress time.Time         // when that count changed, or rebalancing began
	pinned       []proto.NodeID    // nothing can move from these; the others are still balanced
	paused       []item            // the next batch, which would take reserves
	cursor       uint32            // the slot where the search for the next batch begins
	kept         map[familyOn]bool // families that have moved, or cannot
}

// rebalanceBatch returns the rest of the current batch, or the next one if it is due.
func (s *Scheduler) rebalanceBatch(ctx context.Context) []item {
	r, on := &s.rebalance, false
	s.cfg.Store.Read(func(st *state.State) { on = st.Rebalancing() })
	if !on {
		*r = rebalancer{}
		s.disks.reconsider(true)
		return nil
	}
	now := s.cfg.Now()
	reported := now.Add(2*s.cfg.Quiet + 2*s.cfg.Heartbeat)
	repaired, waiting, active := s.queue.snapshot()
	moving := active > 0 || r.repaired != repaired
	if moving {
		s.disks.reconsider(false)
	}
	if r.lastProgress.IsZero() || r.repaired != repaired || len(r.paused) > 0 || s.cfg.InSafeMode() {
		r.repaired, r.lastProgress = repaired, now
	}
	switch {
	case !moving && now.Sub(r.lastProgress) >= stalledAfter:
		s.endRebalance("no chunk could be moved for a minute")
		return nil
	case active+len(waiting) > 0 || s.cfg.InSafeMode():
		r.nextBatch = reported
		if !moving {
			return nil // none of the waiting moves can start
		}
		return slices.DeleteFunc(waiting, func(it item) bool { return it.from == 0 || s.cfg.Nodes.Recent(it.chunk) })
	case now.Before(r.nextBatch):
		return nil
	}
	r.paused = nil
	uses := slices.DeleteFunc(s.cfg.Nodes.Uses(), func(use registry.Use) bool { return slices.Contains(r.pinned, use.Node) })
	b, ok := findImbalance(uses)
	if !ok {
		why := "the chunkservers are balanced"
		if len(r.pinned) > 0 {
			why = "no further chunk can be moved"
		}
		r.lastProgress = now
		s.endRebalance(why)
		return nil
	}
	candidates, more := s.movable(ctx, b)
	batch := b.assign(candidates, true)
	if len(batch) == 0 {
		r.paused = b.assign(candidates, false)
	}
	if len(batch)+len(r.paused) == 0 && !more {
		r.pinned, r.lastProgress = append(r.pinned, b.from), now
		return nil
	}
	r.nextBatch = reported
	for _, it := range batch {
		r.keep(it.family, it.to[0])
	}
	s.findFamilies(ctx, batch)
	return batch
}

// endRebalance waits for the chunkservers that still even out their disks.
func (s *Scheduler) endRebalance(why string) {
	if _, pending := s.disks.due(s.cfg.Nodes.UnevenDisks()); pending {
		return
	}
	if _, err := s.cfg.Store.Propose(&state.Operate{Move: state.Rebalance}); err != nil {
		s.cfg.Log.Warn("cannot log the end of rebalancing", "error", err)
		return
	}
	s.rebalance = rebalancer{}
	s.disks.reconsider(true)
	s.cfg.Log.InfoContext(event.Says("no more chunks are moved"),
		"rebalancing has ended", "why", why)
}

// movable lists the candidates for a batch, largest chunks first so that few have to move. more
// reports that other chunks may become movable later.
func (s *Scheduler) movable(ctx context.Context, b imbalance) (candidates []candidate, more bool) {
	topology := s.cfg.Nodes.Topology()
	var batch []item
	var held uint64 // bytes of the replicas on b.from, as if none shared a block
	looked := 0
	share := s.eachChunkOn(ctx, b.from, func(st *state.State, c state.Chunk) bool {
		var it item
		switch {
		case c.Coded():
			it = shardToBalance(topology, c, b)
		default:
			it = s.replicaToBalance(topology, st, c, b)
		}
		if !c.Coded() {
			held += s.Length(st, c)
		}
		switch {
		case it.bytes == 0 || it.bytes > 2*b.excess: // useless, or it would reverse the imbalance
		case s.holdsBack(st, c, it), s.rebalance.kept[familyOn{s.probableFamily(st, c), b.from}]:
		case s.cfg.Nodes.Recent(c.ID) || !s.cfg.Nodes.Complete(c):
			more = true
		default:
			looked++
			if batch = append(batch, it); len(batch) == 2*maxBatch {
				batch = largest(batch)
			}
		}
		return looked < maxLooked
	})
	candidates, later := s.withRelatives(ctx, topology, b, largest(batch), min(1, share*float64(b.used)/float64(max(1, held))))
	return candidates, more || later
}

// eachChunkOn calls fn, inside Store.Read, for the chunks that have a replica or shard on a
// chunkserver. It goes once round the table from where the last call has stopped, or until fn returns
// false, and returns the part of the table that it has covered.
func (s *Scheduler) eachChunkOn(ctx context.Context, node proto.NodeID, fn func(*state.State, state.Chunk) bool) (share float64) {
	var outlines []state.Outline
	var chain []proto.NodeID
	var slots, covered uint32
	r := &s.rebalance
	s.cfg.Store.Read(func(st *state.State) { slots = state.OutlinesOf(st).Slots() })
	for more := true; more && covered < slots && ctx.Err() == nil; {
		count := min(regionSlots, slots-r.cursor, slots-covered)
		s.cfg.Store.Read(func(st *state.State) {
			outlines = state.OutlinesOf(st).Append(outlines[:0], r.cursor, count)
			for i := range outlines {
				o := &outlines[i]
				chain = o.AppendChain(chain[:0])
				if o.IsShard || len(chain) > 0 && !slices.Contains(chain, node) {
					continue
				}
				if c, _ := st.Chunk(o.ID); !c.Coded() || slices.Contains(c.Coding.Nodes(), node) {
					more = fn(st, c) && more
				}
			}
		})
		r.cursor, covered = (r.cursor+count)%slots, covered+count
	}
	return float64(covered) / float64(slots)
}

// assign makes a batch of candidates. It gives each the target that is then the emptiest for its
// size, provided that this stays emptier than the source was.
func (b imbalance) assign(candidates []candidate, keepReserve bool) (batch []item) {
	targets, left := slices.Clone(b.to), b.excess
	for _, it := range candidates {
		if len(batch) > 0 && it.bytes > left || len(batch) >= maxBatch {
			break
		}
		var best *registry.Use
		lowest := b.share
		for i, use := range targets {
			use.Used += it.bytes
			if use.Share() < lowest && (!keepReserve || use.Spare > it.bytes) && slices.Contains(it.to, use.Node) {
				best, lowest = &targets[i], use.Share()
			}
		}
		if best == nil {
			continue
		}
		best.Used, best.Spare = best.Used+it.bytes, best.Spare-min(best.Spare, it.bytes)
		left -= min(left, it.bytes)
		for _, move := range it.items {
			move.to = []proto.NodeID{best.Node}
			batch = append(batch, move)
		}
	}
	return batch
}

// replicaToBalance is shardToBalance for a chunk with a chain.
func (s *Scheduler) replicaToBalance(topology *registry.Topology, st *state.State, c state.Chunk, b imbalance) item {
	to := b.targets(topology, c.Chain, rule(c))
	if !c.Committed || len(to) == 0 || c.Tier == state.Mixed { // whose rule would let it change tiers
		return item{}
	}
	return item{chunk: c.ID, good: replicas(c), bytes: s.Length(st, c), from: b.from, to: to}
}

// targets lists those of b.to that the copy on b.from can go to and still follow the rule.
func (b imbalance) targets(t *registry.Topology, holders []proto.NodeID, rule registry.Rule) (nodes []proto.NodeID) {
	at := slices.Index(holders, b.from)
	if at < 0 {
		return nil
	}
	after := slices.Clone(holders)
	for _, use := range b.to {
		after[at] = use.Node
		if !slices.Contains(holders, use.Node) && t.Labeled(after[at:at+1], rule) && t.Preserves(holders, after, rule) {
			if nodes = append(nodes, use.Node); len(nodes) == maxTargets {
				break
			}
		}
	}
	return nodes
}

func largest(items []item) []item {
	slices.SortStableFunc(items, func(a, b item) int { return cmp.Compare(b.bytes, a.bytes) })
	return items[:min(len(items), maxBatch)]
}
