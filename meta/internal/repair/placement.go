package repair

import (
	"slices"

	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// A chunk is misplaced when it breaks the registry.Rule of its policy. Writes and repairs put a
// second replica on a host while the other hosts are down or full, because that is safer than no
// replica. An ordinary move relocates it once a host can take it, and trims the surplus members
// that an interrupted move or a lowered policy leaves in a chain.

// Misplaced reports whether the good replicas of a fully replicated chunk break the rule.
func (s *Scheduler) Misplaced(t *registry.Topology, c state.Chunk) bool {
	holders := c.Chain
	if len(holders) > replicas(c) { // the target of a move may have nothing yet
		holders = s.cfg.Chains.Health(c).Sources()
	}
	return t.Misplaced(holders, rule(c))
}

// CanRelocate reports whether a move could improve a chunk's placement now.
func (s *Scheduler) CanRelocate(t *registry.Topology, st *state.State, c state.Chunk) bool {
	return s.planRelocation(t, c, s.Length(st, c)).Needed()
}

// needsRelocation reports whether a fully replicated chunk is to be relocated or trimmed now.
func (s *Scheduler) needsRelocation(t *registry.Topology, st *state.State, c state.Chunk) bool {
	if len(c.Chain) <= replicas(c) && t.Relocatable(c.Chain, rule(c), 0) == 0 {
		return false
	}
	return s.relocations.Due(c.ID, s.cfg.Now()) && s.CanRelocate(t, st, c)
}

func (s *Scheduler) planRelocation(t *registry.Topology, c state.Chunk, bytes uint64) health.MovePlan {
	h := s.cfg.Chains.Health(c)
	var holders []proto.NodeID
	for i, member := range h.Members {
		if !member.Good(c.Version) || h.Status[i] == health.Lost {
			continue
		}
		if !member.Connected || member.Maintenance || member.Decommissioned || !member.Dependable() {
			return health.MovePlan{} // drop no replica in favor of one that may be about to go
		}
		holders = append(holders, member.Node)
	}
	count := len(holders) - replicas(c)
	if count == 0 {
		count = min(t.Relocatable(holders, rule(c), bytes), max(1, health.MaxReplicas-replicas(c)))
	}
	if count == 0 && len(holders) < len(c.Chain) && !slices.Contains(h.Status, health.Pending) && !slices.Contains(h.Status, health.Lagging) {
		return health.MovePlan{Keep: holders, Prune: true}
	}
	keep := t.Choose(nil, holders, len(holders)-count, rule(c))
	return h.PlanMove(replicas(c), func(member registry.Member) bool {
		return member.Good(c.Version) && !slices.Contains(keep, member.Node)
	})
}

// planLeaving plans the move off decommissioned members, and off from if not 0. Without such members
// it plans the move off one slow disk, because the others may have nowhere to go.
func (s *Scheduler) planLeaving(t *registry.Topology, c state.Chunk, from proto.NodeID) health.MovePlan {
	h := s.cfg.Chains.Health(c)
	leaving := h.Select(func(m registry.Member) bool { return m.Decommissioned || m.Node == from })
	optional := len(leaving) == 0
	if optional {
		leaving = h.Select(func(m registry.Member) bool { return t.Leaves(m, c.Chain, rule(c)) })
		leaving = leaving[:min(1, len(leaving))]
	}
	p := h.PlanMove(replicas(c), func(m registry.Member) bool { return slices.Contains(leaving, m.Node) })
	p.Optional = optional
	return p
}

// canLeave reports whether a move off the leaving members has somewhere to go. One that has not
// would block the queue, and keep the chunk from being repaired in place.
func (s *Scheduler) canLeave(t *registry.Topology, c state.Chunk) bool {
	p := s.planLeaving(t, c, 0)
	if !p.Needed() || p.Add == 0 || !c.Committed { // examine would materialize that one again and again
		return p.Needed()
	}
	return s.cfg.Nodes.OthersUpTo(1, ruleBeside(c, p.Keep), health.Without(c.Chain, p.Refill...)) > 0
}

// permitsMove applies the rule to the outcome of a move. Replicas that have to leave take the best
// place there is. Any other move must cost no label, host or rack. A relocation must gain one with
// each copy, and so must a move from one slow disk to another.
func permitsMove(t *registry.Topology, rule registry.Rule, it item, p health.MovePlan, targets []proto.NodeID) bool {
	before, after := slices.Concat(p.Keep, p.Leaving), slices.Concat(p.Keep, targets)
	switch {
	case it.leaving && !p.Optional:
		return true
	case it.relocate && len(targets) > 0, p.Optional && !it.degraded && slices.ContainsFunc(targets, t.Slow):
		return t.Improves(before, targets, rule) && (len(after) < rule.Copies || t.Preserves(before, after, rule))
	}
	return t.Preserves(before, after, rule)
}
