package registry

import (
	"slices"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A slow disk stays in service, and its space counts. Placement prefers other chunkservers, and its
// replicas move to those, but neither may cost a chunk a replica, label, host or rack.

// fast reports whether a disk is in service and not slow.
func fast(d *pb.DiskStatus) bool { return inService(d) && !d.Sick }

// slow reports whether a new replica on the chunkserver would be put on a slow disk. It needs mu.
func (r *Registry) slow(n *node) bool {
	return slices.ContainsFunc(n.disks, func(d *pb.DiskStatus) bool { return d.Fault == "" && d.Sick }) &&
		!slices.ContainsFunc(n.disks, func(d *pb.DiskStatus) bool { return fast(d) && d.FreeBytes >= max(1, r.opts.MinRoom) })
}

// Slow reports whether a new replica on the chunkserver would be put on a slow disk.
func (t *Topology) Slow(id proto.NodeID) bool { return t.byID[id] != nil && t.byID[id].slow }

// CanAvoid reports whether a chunk can do without one of its holders at no cost to the rule. Either
// the others suffice, or a chunkserver that is not slow has space for so many bytes beside its
// reserve.
func (t *Topology) CanAvoid(node proto.NodeID, holders []proto.NodeID, rule Rule, bytes uint64) bool {
	at := slices.Index(holders, node)
	after := slices.Delete(slices.Clone(holders), at, at+1)
	return len(after) >= rule.Copies && t.Preserves(holders, after, rule) ||
		slices.ContainsFunc(t.ordered, func(s *location) bool {
			return !s.slow && s.spare > bytes && rule.Allows(s.site) && !slices.Contains(holders, s.id) &&
				t.Preserves(holders, append(after, s.id), rule)
		})
}

// Leaves reports whether one of a chunk's holders is to give up its replica or shard: it is
// decommissioned, or its disk is slow and can be avoided.
func (t *Topology) Leaves(m Member, holders []proto.NodeID, rule Rule) bool {
	return m.Decommissioned || m.Leaving && t.CanAvoid(m.Node, holders, rule, 0)
}
