package registry

import (
	"fmt"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// ChunkRule returns the rule that keeps the replicas of a chunk on the tier where they are.
func ChunkRule(c state.Chunk) Rule {
	rule := ReplicaRule(c.Policy)
	switch c.Tier {
	case state.Cold:
		rule.Label, rule.Fallback = rule.Fallback, rule.Label
	case state.Mixed:
		rule.Mixed = true
	}
	return rule
}

// sampleTiers is sample for a rule with a fallback. It turns to the other tier already at the
// reserve, which leaves the chunks that are being written the space to grow.
func (r *Registry) sampleTiers(rule Rule, exclude []proto.NodeID, want int) (s sampled) {
	for _, wanted := range []bool{true, false} {
		more := r.sample(rule, exclude, func(site proto.Site) bool { return rule.Allows(site) && rule.Wants(site) == wanted })
		for _, c := range more.candidates {
			if c.tight = r.spareBytes(c.node) <= r.opts.ChunkSize; !c.tight && !c.distrusted() {
				want--
			}
			s.candidates = append(s.candidates, c)
		}
		s.connected, s.trusted, s.awaited = s.connected+more.connected, s.trusted+more.trusted, s.awaited+more.awaited
		if want <= 0 {
			break
		}
	}
	return s
}

// TierLacks says why one tier of a policy cannot take a whole chunk of that size now, or returns "".
// tier comes from proto.Policy.Tiers. The chunkservers keep their reserve.
func (t *Topology) TierLacks(tier proto.Policy, bytes uint64) string {
	if lacks := t.Lacks(tier, 0); lacks != "" {
		return lacks
	}
	rule := ReplicaRule(tier)
	if tier.Coded() {
		rule, bytes = ShardRule(tier, int(tier.Data), int(tier.Parity)), bytes/uint64(tier.Data)
	}
	now := t.supply(rule, func(s *location) bool { return s.spare > bytes })
	if t.supply(rule, func(s *location) bool { return s.inService }).above(now) > 0 {
		return fmt.Sprintf("too few %s are in service and have free space beside their reserve", rule.servers())
	}
	return ""
}

// Tiers describes the fast and the cold tier of a policy, or returns nil if it has none.
func (r *Registry) Tiers(t *Topology, p proto.Policy) (list []*pb.TierStatus) {
	if !p.Tiered() {
		return nil
	}
	for _, tier := range p.Tiers() {
		capacity := r.Capacity(tier)
		list = append(list, &pb.TierStatus{
			Label: tier.Label, Unavailable: t.TierLacks(tier, r.opts.ChunkSize),
			Usable: &pb.UsableSpace{TotalBytes: capacity.TotalBytes, FreeBytes: capacity.AvailableBytes},
		})
	}
	return list
}
