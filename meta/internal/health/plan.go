package health

import (
	"slices"

	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// RepairPlan is the next step for a committed chunk. At most one of Resync, Fence, Patch and the
// group of copy fields is set.
type RepairPlan struct {
	Resync []proto.NodeID // lagging members, or the last resort
	Fence  bool           // a write failed in mid-chain: resync all members at the next version
	Patch  []proto.NodeID // every replica is corrupt or torn: these may be repaired block by block

	Keep    []proto.NodeID // members that stay, in chain order
	Sources []proto.NodeID // those of Keep that can be copied from
	Refill  []proto.NodeID // connected members that lost their replica and get a new copy
	Add     int            // further replicas wanted
	Rescue  bool           // the source is on a failed disk; see Stranded
}

// Needed reports whether there is anything to do now.
func (p RepairPlan) Needed() bool {
	return len(p.Resync) > 0 || p.Fence || len(p.Patch) > 0 ||
		len(p.Sources) > 0 && (len(p.Refill) > 0 || p.Add > 0)
}

// PlanRepair plans the repair of a committed chunk. While a member is pending nothing is copied,
// unless fewer than minReplicas are good. Members in maintenance are always waited for.
func (h Chain) PlanRepair(replicas, minReplicas int) (p RepairPlan) {
	if source, ok := h.Stranded(); ok {
		return h.planRescue(source.Node, replicas)
	}
	if h.onlyMaintenance() {
		return p
	}
	if p.Resync = h.Lagging(); len(p.Resync) > 0 {
		return p
	}
	version := h.Chunk.Version
	p.Fence = slices.ContainsFunc(h.Members, func(m registry.Member) bool { return m.Good(version) && m.Holds.Broken })
	if p.Fence {
		return p
	}
	resort := h.lastResort()
	if resort >= 0 && (h.Members[resort].Holds.Unclean || h.Members[resort].Holds.Version != version) {
		if m := h.Members[resort]; m.Connected { // it serves nothing until it is made authoritative
			p.Resync = []proto.NodeID{m.Node}
		}
		return p
	}
	failing := 0 // of Keep; they stay until a dependable replica exists
	for i, m := range h.Members {
		switch {
		case h.Status[i] == Good || i == resort:
			p.Keep = append(p.Keep, m.Node)
			if !m.Holds.Offline() {
				p.Sources = append(p.Sources, m.Node)
			}
			if m.Holds.Failing {
				failing++
			}
		case h.Status[i] != Lost:
			p.Keep = append(p.Keep, m.Node)
		case m.Connected && m.Known:
			p.Refill = append(p.Refill, m.Node)
		}
	}
	working := h.Select(func(m registry.Member) bool { return slices.Contains(p.Sources, m.Node) && !m.Holds.Failing })
	switch {
	case len(p.Sources) == 0:
		return RepairPlan{Patch: append(h.Patchable(), h.Torn()...)}
	case len(p.Keep)-failing > len(working) && len(working) >= minReplicas:
		return RepairPlan{}
	}
	wanted := max(0, min(replicas+failing, MaxReplicas)-len(p.Keep))
	p.Refill = p.Refill[:min(len(p.Refill), wanted)] // the policy may want fewer now
	p.Add = wanted - len(p.Refill)
	return p
}

// onlyMaintenance reports whether some members are down for maintenance and all others are good.
func (h Chain) onlyMaintenance() (absent bool) {
	for i, s := range h.Status {
		if s != Good && !(s == Pending && h.Members[i].Maintenance) {
			return false
		}
		absent = absent || s != Good
	}
	return absent
}

// MovePlan says how to take good replicas off some members.
type MovePlan struct {
	Keep     []proto.NodeID // good members that stay, in chain order
	Leaving  []proto.NodeID // good members that leave
	Refill   []proto.NodeID // connected members without a replica, left by an interrupted move
	Add      int            // replicas to add before any leaves
	Prune    bool           // nobody leaves, but lost members are dropped because the others suffice
	Optional bool           // Leaving only has slow disks, so the move must not make the placement worse

	slow []proto.NodeID // those of Leaving with slow disks
}

// Needed reports whether there is anything to do now.
func (p MovePlan) Needed() bool { return len(p.Leaving) > 0 || p.Prune }

// Sources lists the good members that are not slow, or all of them if all are slow.
func (p MovePlan) Sources() []proto.NodeID {
	all := slices.Concat(p.Keep, p.Leaving)
	if len(p.slow) == len(all) {
		return all
	}
	return Without(all, p.slow...)
}

// PlanMove plans the move off the members that leave. A chunk with a lagging or pending member, or
// only on failed disks, is left to repair.
func (h Chain) PlanMove(replicas int, leaves func(registry.Member) bool) (p MovePlan) {
	for i, m := range h.Members {
		switch {
		case h.Status[i] == Lagging || h.Status[i] == Pending || h.Status[i] == Good && m.Holds.Failing:
			return MovePlan{}
		case h.Status[i] == Lost:
			if m.Connected && m.Known && !leaves(m) {
				p.Refill = append(p.Refill, m.Node)
			}
		case leaves(m):
			p.Leaving = append(p.Leaving, m.Node)
			if m.Holds.Slow {
				p.slow = append(p.slow, m.Node)
			}
		default:
			p.Keep = append(p.Keep, m.Node)
		}
	}
	if len(p.Leaving) == 0 {
		return MovePlan{}
	}
	p.Add = max(0, replicas-len(p.Keep))
	return p
}

// Filter returns a new list of the nodes that satisfy keep.
func Filter(nodes []proto.NodeID, keep func(proto.NodeID) bool) []proto.NodeID {
	return slices.DeleteFunc(slices.Clone(nodes), func(node proto.NodeID) bool { return !keep(node) })
}

// Without returns a new list of the nodes that are not among others.
func Without(nodes []proto.NodeID, others ...proto.NodeID) []proto.NodeID {
	return Filter(nodes, func(node proto.NodeID) bool { return !slices.Contains(others, node) })
}
