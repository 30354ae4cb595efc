package registry

import (
	"cmp"
	"fmt"

	"github.com/distrifs/distrifs/proto"
)

// Rule says where the replicas or the shards of one chunk belong: on chunkservers with the label, on
// distinct hosts, and with at most PerRack in a rack.
//
// Replicas share a host or rack when there is no other, because that is safer than no replica. So
// does a rebuilt shard, up to Parity on a host. Nothing is ever placed without the label or the
// fallback.
type Rule struct {
	Copies  int // replicas or shards
	Parity  int // 0 for replicas
	PerRack int // 0: racks do not matter
	Label   string
	// Fallback is the label of the policy's other tier. It takes the replicas that Label cannot.
	Fallback string
	Mixed    bool // a replica on the other tier is as well placed
}

// ReplicaRule returns the rule for the replicas of a new chunk.
func ReplicaRule(p proto.Policy) Rule {
	rule := Rule{Copies: int(p.Replicas), Label: p.Label, Fallback: p.ColdLabel}
	if p.Spread == proto.SpreadRack {
		rule.PerRack = 1
	}
	return rule
}

// ShardRule returns the rule for so many shards, which need not be the policy's numbers.
func ShardRule(p proto.Policy, data, parity int) Rule {
	rule := ReplicaRule(p.ColdTier())
	rule.Copies, rule.Parity, rule.PerRack = data+parity, parity, rule.PerRack*parity
	return rule
}

// Wants reports whether a copy on a chunkserver has the right label.
func (rule Rule) Wants(site proto.Site) bool {
	return site.Offers(rule.Label) || rule.Mixed && site.Offers(rule.Fallback)
}

// Allows is Wants, but also true of the other tier.
func (rule Rule) Allows(site proto.Site) bool {
	return site.Offers(rule.Label) || rule.Fallback != "" && site.Offers(rule.Fallback)
}

func (rule Rule) rackFull(copies int) bool { return rule.PerRack > 0 && copies >= rule.PerRack }

// servers is the plural for messages.
func (rule Rule) servers() string {
	if rule.Label == "" {
		return "chunkservers"
	}
	if rule.Fallback != "" {
		return fmt.Sprintf("chunkservers with the label %q or %q", rule.Label, rule.Fallback)
	}
	return fmt.Sprintf("chunkservers with the label %q", rule.Label)
}

// Lacks says what the cluster lacks to meet a policy, or returns "". It counts the chunkservers that
// are neither dead nor decommissioned, full or not, except without.
func (t *Topology) Lacks(p proto.Policy, without proto.NodeID) string {
	if p.Tiered() {
		return cmp.Or(t.Lacks(p.FastTier(), without), t.Lacks(p.ColdTier(), without))
	}
	counts := func(s *location) bool { return s.available && s.id != without }
	if p.Coded() {
		rule := ShardRule(p, int(p.Data), int(p.Parity))
		what := fmt.Sprintf("erasure coding %d+%d needs", p.Data, p.Parity)
		switch have := t.supply(rule, counts); {
		case have.hosts < rule.Copies:
			return fmt.Sprintf("%s %d hosts, and the live %s are on %d", what, rule.Copies, rule.servers(), have.hosts)
		case have.fitting < rule.Copies:
			return fmt.Sprintf("%s %d racks or more, with at most %d of its %d hosts in each, and the live %s have room for %d shards that way; name racks with --rack",
				what, (rule.Copies+rule.Parity-1)/rule.Parity, rule.Parity, rule.Copies, rule.servers(), have.fitting)
		}
	}
	rule := ReplicaRule(p)
	what := fmt.Sprintf("%d replicas need %d", rule.Copies, rule.Copies)
	switch have := t.supply(rule, counts); {
	case have.servers == 0 && rule.Label != "":
		return fmt.Sprintf("no live chunkserver has the label %q; start some with --label", rule.Label)
	case have.servers == 0:
		return "no chunkserver is alive"
	case have.servers < rule.Copies:
		return fmt.Sprintf("%s %s, and the cluster has %d alive", what, rule.servers(), have.servers)
	case p.Spread == proto.SpreadRack && have.fitting < rule.Copies:
		return fmt.Sprintf("%s racks, and the live %s are in %d; name racks with --rack", what, rule.servers(), have.fitting)
	case p.Spread == proto.SpreadHost && have.hosts < rule.Copies:
		return fmt.Sprintf("%s hosts, and the live %s are on %d", what, rule.servers(), have.hosts)
	}
	return ""
}

// CanPlace reports whether every copy of that size could go now where the rule wants it.
func (t *Topology) CanPlace(rule Rule, bytes uint64) bool {
	return t.supply(rule, func(s *location) bool { return t.fits(s, bytes) }).fitting >= rule.Copies
}

// supply scores all the eligible chunkservers that the rule admits.
func (t *Topology) supply(rule Rule, eligible func(*location) bool) score {
	return t.gain(tally{}, nil, rule, rule.Copies, eligible)
}
