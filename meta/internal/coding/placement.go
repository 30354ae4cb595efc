package coding

import (
	"slices"

	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// Rule returns the placement rule for the shards that a chunk has.
func Rule(c state.Chunk) registry.Rule {
	return registry.ShardRule(c.Policy, int(c.Coding.Data), int(c.Coding.Parity))
}

// ShardBytes is about how much each of a coded chunk's shards holds.
func ShardBytes(c state.Chunk) uint64 { return c.Coding.Length / uint64(c.Coding.Data) }

func policyRule(p proto.Policy) registry.Rule {
	return registry.ShardRule(p, int(p.Data), int(p.Parity))
}

func neverBusy(proto.NodeID) bool { return false }

// canPlace reports whether the cluster can take a chunk in the form that a policy asks for. A
// conversion waits until then, and does not settle for a worse placement.
func (sc *Scan) canPlace(p proto.Policy) bool {
	p = p.ColdTier()
	can, known := sc.placeable[p]
	if !known {
		can = sc.topology.Lacks(p, 0) == "" && (!p.Coded() || sc.topology.CanPlace(policyRule(p), sc.m.chunkSize/uint64(p.Data)))
		sc.placeable[p] = can
	}
	return can
}

func (m *Manager) placeShards(p proto.Policy, bytes uint64) []proto.NodeID {
	return m.cfg.Nodes.PlaceShards(policyRule(p), bytes/uint64(p.Data), neverBusy)
}

// placeReplicas returns nil unless all replicas of a coded chunk can be placed well now.
func (m *Manager) placeReplicas(c state.Chunk, busy func(proto.NodeID) bool) []proto.NodeID {
	rule, short := registry.ReplicaRule(c.Policy.ColdTier()), m.cfg.Nodes.ShortOf(c.Coding.Length)
	targets := m.cfg.Nodes.PlaceCopies(registry.Copies{
		Rule: rule, Chunk: c.ID, Bytes: c.Coding.Length, Want: rule.Copies, Busy: busy,
		Allowed: func(node proto.NodeID) bool { return !slices.Contains(short, node) },
	})
	if len(targets) < rule.Copies || m.cfg.Nodes.Topology().Misplaced(targets, rule) {
		return nil
	}
	return targets
}

// mayStay reports whether a lost shard can be rebuilt on its chunkserver.
func (m *Manager) mayStay(h health.Shards, i int) bool {
	return !h.Good(i) && m.cfg.Nodes.Roomy(h.Members[i].Node)
}

// hasTarget reports whether placeShard can succeed once chunkservers are free.
func (m *Manager) hasTarget(t *registry.Topology, h health.Shards, i int) bool {
	inPlace := m.mayStay(h, i) && (!t.KeepsReserve() || h.Members[i].Holds.Reusable())
	return inPlace || t.FitsShard(h.Others(i), Rule(h.Chunk), ShardBytes(h.Chunk))
}

// placeShard chooses where a shard goes while the others are on holders. It returns 0 if there is
// no place now. The chunkserver of a failed disk is the last choice, as that disk may hold it up.
func (m *Manager) placeShard(h health.Shards, holders []proto.NodeID, i int, req Request) proto.NodeID {
	id, bytes := h.Chunk.Coding.Shards[i].ID, ShardBytes(h.Chunk)
	stays := m.mayStay(h, i) && (req.UsesReserve || m.cfg.Nodes.Affords(holders[i], id, bytes))
	if stays && !h.Members[i].Holds.Failing {
		return holders[i]
	}
	targets := m.cfg.Nodes.PlaceCopies(registry.Copies{
		Rule: Rule(h.Chunk), Chunk: id, Bytes: bytes, Want: 1, UsesReserve: req.UsesReserve,
		Keep: slices.Delete(slices.Clone(holders), i, i+1), Busy: req.Busy, CanWait: req.Task == Move,
		Allowed: func(node proto.NodeID) bool {
			return node != holders[i] && (req.From == 0 || slices.Contains(req.To, node))
		},
	})
	switch {
	case len(targets) > 0:
		return targets[0]
	case stays:
		return holders[i]
	}
	return 0
}

// wellPlaced is a cheap test that no shard of an intact chunk has to move.
func (sc *Scan) wellPlaced(c state.Chunk) bool {
	return !sc.anyLeaving && !sc.topology.Misplaced(c.Coding.Nodes(), Rule(c))
}

// shardToMove returns a shard that is leaving or has a better place, or -1.
func (m *Manager) shardToMove(t *registry.Topology, h health.Shards) int {
	holders, rule := h.Chunk.Coding.Nodes(), Rule(h.Chunk)
	for i, member := range h.Members {
		if t.Leaves(member, holders, rule) && member.Connected && h.Readable(i) && m.hasTarget(t, h, i) {
			return i
		}
	}
	if h.Margin() < rule.Parity || t.Relocatable(holders, rule, ShardBytes(h.Chunk)) == 0 {
		return -1
	}
	for i, node := range holders {
		if slices.Contains(holders[:i], node) {
			return i
		}
	}
	keep := t.Choose(nil, holders, len(holders)-1, rule)
	return slices.IndexFunc(holders, func(node proto.NodeID) bool { return !slices.Contains(keep, node) })
}

// permitsMove lets a shard that has to leave take the best place there is. Rebalancing and a
// move to a faster disk must not make the placement worse, and any other move must improve it.
func permitsMove(t *registry.Topology, h health.Shards, s step, req Request) bool {
	before, after, rule := h.Chunk.Coding.Nodes(), append(h.Others(s.shard), s.target), Rule(h.Chunk)
	from := h.Members[s.shard]
	faster := from.Leaving && !t.Slow(s.target)
	return from.Decommissioned || t.Preserves(before, after, rule) && (req.From != 0 || faster || !t.Preserves(after, before, rule))
}

// CanRepair reports whether some shard of a chunk can be verified or rebuilt now.
func (m *Manager) CanRepair(t *registry.Topology, h health.Shards) bool {
	return h.Count(func(i int) bool {
		task := m.repairOf(h, i)
		return task == Verify || task == Rebuild && m.hasTarget(t, h, i)
	}) > 0
}
