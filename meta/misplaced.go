package meta

import (
	"slices"

	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
)

// A chunk is misplaced when it breaks the rule of registry.Topology. Writes and repairs put a
// second replica on a host while the other hosts are down or full, because that is safer than no
// replica. The repair loop relocates it with an ordinary move once a host can take it, and trims
// the surplus members that an interrupted move leaves in a chain.

// misplaced reports whether the good replicas of a fully replicated chunk break the rule.
func (m *Master) misplaced(t *registry.Topology, c state.Chunk) bool {
	holders, replicas := c.Chain, int(m.cluster.Replicas)
	if len(holders) > replicas { // the target of a move may have nothing yet
		holders = m.goodMembers(c)
	}
	return t.Misplaced(holders, replicas)
}

// planRelocation plans the move that corrects a chunk's placement, if one is possible now.
func (m *Master) planRelocation(t *registry.Topology, c state.Chunk, bytes uint64) movePlan {
	replicas, members := int(m.cluster.Replicas), m.members(c)
	var holders []proto.NodeID
	for _, member := range members {
		if !member.Good(c.Version) {
			continue
		}
		if !member.Connected || member.Maintenance || member.Leaving || member.Holds.Failing {
			return movePlan{} // give up no replica in favour of one that may be about to go
		}
		holders = append(holders, member.Node)
	}
	count := len(holders) - replicas
	if count == 0 {
		count = min(t.Relocatable(holders, replicas, bytes), maxReplicas-replicas)
	}
	keep := t.Choose(nil, holders, len(holders)-count)
	return planMove(c, members, m.giveUp(), replicas, func(member registry.Member) bool {
		return member.Good(c.Version) && !slices.Contains(keep, member.Node)
	})
}

// needsRelocation reports whether a fully replicated chunk is to be relocated or trimmed now.
func (m *Master) needsRelocation(t *registry.Topology, st *state.State, c state.Chunk) bool {
	if len(c.Chain) <= int(m.cluster.Replicas) && t.Relocatable(c.Chain, int(m.cluster.Replicas), 0) == 0 {
		return false
	}
	return m.repairs.relocations.due(c.ID, m.cfg.Now()) && m.planRelocation(t, c, lengthOf(st, c, m.cluster.ChunkSize)).needed()
}

// permitsMove applies the rule to the outcome of a move. Replicas that have to leave take the best
// place there is. Any other move must cost no host, and a relocation must gain one with each copy.
func (m *Master) permitsMove(t *registry.Topology, n need, p movePlan, targets []proto.NodeID) bool {
	before, after := slices.Concat(p.keep, p.leaving), slices.Concat(p.keep, targets)
	switch {
	case n.leaving:
		return true
	case n.relocate && len(targets) > 0:
		return t.Spread(after) == t.Spread(before)+len(targets)
	}
	return t.Preserves(before, after, int(m.cluster.Replicas))
}
