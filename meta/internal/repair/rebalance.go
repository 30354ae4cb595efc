package repair

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
)

// Rebalancing moves replicas from the fullest chunkserver to those below the mean, and ends when
// all are within the tolerance. A batch is half of the excess. To avoid oscillation, the next batch
// waits until the old replicas are deleted and heartbeats have reported the result. Hot and
// under-replicated chunks are waited for, but only while something is still being copied.
const (
	tolerance    = 0.05    // of a chunkserver's capacity
	maxBatch     = 1 << 10 // chunks
	stalledAfter = time.Minute
)

// imbalance describes one batch.
type imbalance struct {
	from   proto.NodeID
	excess uint64 // bytes to move
	to     []proto.NodeID
}

// findImbalance returns false if the chunkservers are balanced.
func findImbalance(uses []registry.Use) (b imbalance, ok bool) {
	if len(uses) < 2 {
		return imbalance{}, false
	}
	var mean float64
	for _, use := range uses {
		mean += use.Share() / float64(len(uses))
	}
	fullest, emptiest := uses[0], uses[0].Share()
	for _, use := range uses {
		if use.Share() >= fullest.Share() {
			fullest = use
		}
		emptiest = min(emptiest, use.Share())
		if use.Share() < mean {
			b.to = append(b.to, use.Node)
		}
	}
	if fullest.Share()-mean <= tolerance && mean-emptiest <= tolerance {
		return imbalance{}, false
	}
	b.from, b.excess = fullest.Node, uint64((fullest.Share()-mean)*float64(fullest.Total)/2)
	return b, true
}

// rebalancer is the progress of a rebalance.
type rebalancer struct {
	nextBatch    time.Time      // when heartbeats will show the effect of the last batch
	repaired     uint64         // the queue's count at the last scan
	lastProgress time.Time      // when that count changed, or rebalancing began
	pinned       []proto.NodeID // nothing can move from these; the others are still balanced
}

// rebalanceBatch returns the rest of the current batch, or the next one if it is due.
func (s *Scheduler) rebalanceBatch(ctx context.Context) []item {
	r, on := &s.rebalance, false
	s.cfg.Store.Read(func(st *state.State) { on = st.Rebalancing() })
	if !on {
		*r = rebalancer{}
		return nil
	}
	now := s.cfg.Now()
	reported := now.Add(2*s.cfg.Quiet + 2*s.cfg.Heartbeat)
	repaired, waiting, active := s.queue.snapshot()
	moving := active > 0 || r.repaired != repaired
	if r.lastProgress.IsZero() || r.repaired != repaired || s.cfg.InSafeMode() {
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
	uses := slices.DeleteFunc(s.cfg.Nodes.Uses(), func(use registry.Use) bool { return slices.Contains(r.pinned, use.Node) })
	b, ok := findImbalance(uses)
	if !ok {
		why := "the chunkservers are balanced"
		if len(r.pinned) > 0 {
			why = "no further chunk can be moved"
		}
		s.endRebalance(why)
		*r = rebalancer{}
		return nil
	}
	batch, more := s.movable(ctx, b)
	if len(batch) == 0 && !more {
		r.pinned, r.lastProgress = append(r.pinned, b.from), now
		return nil
	}
	r.nextBatch = reported
	return batch
}

func (s *Scheduler) endRebalance(why string) {
	if _, err := s.cfg.Store.Propose(&state.Operate{Move: state.Rebalance}); err != nil {
		s.cfg.Log.Warn("cannot log the end of rebalancing", "error", err)
		return
	}
	s.cfg.Log.Info("rebalancing has ended", "why", why)
}

// movable chooses a batch, largest chunks first so that few have to move. more reports that other
// chunks may become movable later.
func (s *Scheduler) movable(ctx context.Context, b imbalance) (batch []item, more bool) {
	topology := s.cfg.Nodes.Topology()
	s.cfg.Store.EachChunk(ctx, func(st *state.State, c state.Chunk) bool {
		var it item
		switch {
		case c.Coded():
			it = shardToBalance(topology, c, b)
		case !c.IsShard():
			it = s.replicaToBalance(topology, st, c, b)
		}
		switch {
		case it.bytes == 0 || it.bytes > 2*b.excess: // useless, or it would reverse the imbalance
		case s.cfg.Nodes.Recent(c.ID) || !s.cfg.Nodes.Complete(c):
			more = true
		default:
			if batch = append(batch, it); len(batch) == 2*maxBatch {
				batch = largest(batch)
			}
		}
		return true
	})
	batch = largest(batch)
	left := b.excess
	for i, it := range batch {
		if i > 0 && it.bytes > left {
			return batch[:i], more
		}
		left -= min(left, it.bytes)
	}
	return batch, more
}

// replicaToBalance is shardToBalance for a chunk with a chain.
func (s *Scheduler) replicaToBalance(topology *registry.Topology, st *state.State, c state.Chunk, b imbalance) item {
	if !c.Committed || !b.canMove(topology, c.Chain, rule(c)) {
		return item{}
	}
	return item{chunk: c.ID, good: replicas(c), bytes: s.Length(st, c), from: b.from, to: b.to}
}

// canMove reports whether the copy on b.from can go to one of b.to and still follow the rule.
func (b imbalance) canMove(t *registry.Topology, holders []proto.NodeID, rule registry.Rule) bool {
	at := slices.Index(holders, b.from)
	if at < 0 {
		return false
	}
	after := slices.Clone(holders)
	return slices.ContainsFunc(b.to, func(node proto.NodeID) bool {
		after[at] = node
		return !slices.Contains(holders, node) && t.Labeled(after[at:at+1], rule) && t.Preserves(holders, after, rule)
	})
}

func largest(items []item) []item {
	slices.SortStableFunc(items, func(a, b item) int { return cmp.Compare(b.bytes, a.bytes) })
	return items[:min(len(items), maxBatch)]
}
