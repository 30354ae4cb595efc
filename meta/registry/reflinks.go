package registry

import (
	"slices"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func (n *node) hasReflinks() bool {
	return slices.ContainsFunc(n.disks, func(d *pb.DiskStatus) bool { return d.Reflinks == pb.DiskStatus_REFLINKS_YES })
}

// WithReflinks lists the connected chunkservers that have a disk on which replicas can share
// blocks.
func (r *Registry) WithReflinks() []proto.NodeID { return r.connectedWith((*node).hasReflinks) }

// HaveReflinks reports whether there are such disks on all of these chunkservers.
func (r *Registry) HaveReflinks(ids []proto.NodeID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !slices.ContainsFunc(ids, func(id proto.NodeID) bool { return r.nodes[id] == nil || !r.nodes[id].hasReflinks() })
}
