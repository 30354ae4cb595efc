package repair

import (
	"context"
	"slices"

	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// Moving one of several relatives that share their blocks frees almost nothing, and takes a whole
// chunk on the target. So they move together. The master can only estimate the space that they
// take, and would move a family back and forth if that were far off: each moves once per rebalance.

// maxKeptFamilies bounds rebalancer.kept. Further families wait for the next rebalance.
const maxKeptFamilies = 1 << 20

// candidate is what a batch moves to one target: a chunk, or the relatives on the source.
type candidate struct {
	items []item
	bytes uint64
	to    []proto.NodeID
}

// withRelatives makes candidates of the items. density is the share of the source's replicas, by
// their lengths, that takes space there. more is as for movable.
func (s *Scheduler) withRelatives(ctx context.Context, t *registry.Topology, b imbalance, items []item, density float64) (list []candidate, more bool) {
	sharing := s.cfg.Nodes.WithReflinks()
	if slices.Contains(sharing, b.from) {
		s.findFamilies(ctx, items)
	}
	seen := map[state.Family]bool{}
	for _, it := range items {
		if it.family == (state.Family{}) {
			list = append(list, candidate{[]item{it}, it.bytes, it.to})
			continue
		}
		if seen[it.family] || !s.rebalance.mayMove(it.family, b.from) {
			continue
		}
		seen[it.family] = true
		c, later := s.familyToBalance(t, b, it, density)
		if len(c.items) > 1 {
			c.to = health.Filter(c.to, func(node proto.NodeID) bool { return slices.Contains(sharing, node) })
		}
		if begun := health.Without(c.to, health.Without(c.to, s.holdersOfRelatives(it)...)...); len(begun) > 0 {
			c.to = begun
		}
		if more = more || later; !later && len(c.to) > 0 && c.bytes <= 2*b.excess {
			list = append(list, c)
		} else if len(items) == maxBatch { // its chunks may keep those that can move from being looked at
			s.rebalance.keep(it.family, b.from)
			s.rebalance.lastProgress, more = s.cfg.Now(), true
		}
	}
	return list, more
}

// familyToBalance returns the move of an item and its relatives on the source. It has no target if
// one of them cannot move, and later is true if one of them has to wait.
func (s *Scheduler) familyToBalance(t *registry.Topology, b imbalance, it item, density float64) (all candidate, later bool) {
	_, f := s.lookUp(it.chunk)
	var sum uint64
	all.to = it.to
	s.cfg.Store.Read(func(st *state.State) {
		seen := map[proto.ChunkID]bool{}
		for _, id := range f.chunks {
			c, _ := st.Chunk(id)
			if seen[id] || !slices.Contains(c.Chain, b.from) {
				continue
			}
			seen[id] = true
			member := s.replicaToBalance(t, st, c, b)
			if s.holdsBack(st, c, member) {
				member.to = nil
			}
			member.family = it.family
			later = later || s.cfg.Nodes.Recent(id) || !s.cfg.Nodes.Complete(c)
			all.to = health.Filter(all.to, func(node proto.NodeID) bool { return slices.Contains(member.to, node) })
			all.items, all.bytes, sum = append(all.items, member), max(all.bytes, member.bytes), sum+member.bytes
		}
	})
	all.bytes = max(all.bytes, uint64(density*float64(sum)))
	return all, later
}

type familyOn struct {
	family state.Family
	node   proto.NodeID
}

// mayMove reports whether a family may leave a chunkserver.
func (r *rebalancer) mayMove(f state.Family, from proto.NodeID) bool {
	return !r.kept[familyOn{f, from}] && len(r.kept) < maxKeptFamilies
}

// keep has a family, which may be none, stay on a chunkserver for the rest of the rebalance.
func (r *rebalancer) keep(f state.Family, node proto.NodeID) {
	if r.kept == nil {
		r.kept = map[familyOn]bool{}
	}
	if f != (state.Family{}) {
		r.kept[familyOn{f, node}] = true
	}
}
