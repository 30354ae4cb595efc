package state

import "github.com/distrifs/distrifs/proto"

// OpSetTieredPolicy is a SetPolicy that ends with the bytes of the cold label.
const OpSetTieredPolicy Op = 216

// Tier says which of its policy's two labels the holders of a chunk have. It is derived from their
// logged sites, so it needs no record and outlasts a failover.
type Tier uint8

// The tiers. A holder with both labels, or with neither, counts for neither tier.
const (
	Untiered Tier = iota // the policy has no cold label
	Fast                 // no holder is on the cold tier
	Cold                 // some are, and none is on the fast tier
	Mixed                // it is between the tiers, or one of them lacked space for a copy
)

func (t Tier) String() string { return [...]string{"", "fast", "cold", "mixed"}[t] }

// tierOf finds the tier of a chunk with a tiered policy.
func (t *tables) tierOf(c *Chunk) Tier {
	holders := c.Chain
	if c.Coded() {
		holders = c.Coding.Nodes()
	}
	var anyFast, anyCold bool
	for _, node := range holders {
		fast, cold := t.sites[node].Offers(c.Policy.Label), t.sites[node].Offers(c.Policy.ColdLabel)
		anyFast, anyCold = anyFast || fast && !cold, anyCold || cold && !fast
	}
	switch {
	case !anyCold:
		return Fast
	case !anyFast:
		return Cold
	}
	return Mixed
}

// hasColdLabel is added to the spread of a policy in a checkpoint, if the bytes of a cold label follow.
const hasColdLabel = 0x80

func (f codec) storedPolicy(v *proto.Policy) codec {
	p := *v
	if p.Tiered() {
		p.Spread |= hasColdLabel
	}
	if f = f.policy(&p); p.Spread&hasColdLabel != 0 {
		f = f.text(&p.ColdLabel)
		f = f.require(p.Tiered())
	}
	if p.Spread &^= hasColdLabel; f.reading {
		*v = p
	}
	return f
}

// policyLevel is the feature level that a policy needs.
func policyLevel(p proto.Policy) proto.FeatureLevel {
	if p.Tiered() {
		return 15
	}
	return 6
}
