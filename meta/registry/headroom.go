package registry

import "github.com/distrifs/distrifs/proto"

// headroomMargin is the part of a filesystem that is never lent. It absorbs the writes that do not
// depend on a share, for the two or three seconds until the shares reflect them.
const headroomMargin = 1 << 30

// Lendable returns the bytes that clients may count on for data that they have yet to send, for each
// chunkserver that has reported its disks and is not decommissioned. That is half of the free space at
// most, once withheld bytes are taken from it. A chunkserver that is away counts as it last reported.
func (r *Registry) Lendable(withheld uint64) map[proto.NodeID]uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	shared, lendable := sharers(r.ordered), make(map[proto.NodeID]uint64, len(r.ordered))
	for _, n := range r.ordered {
		if n.leaving || len(n.disks) == 0 {
			continue
		}
		var most uint64
		for _, d := range n.disks {
			if n.full || d.Fault != "" {
				continue
			}
			ways, free := max(1, shared[d.Filesystem]), d.FreeBytes
			if d.TotalInodes > 0 { // clients count at least a block for each replica
				free = min(free, headroomMargin+min(d.FreeInodes, unlimitedInodes)*proto.BlockSize)
			}
			free -= min(free, withheld*ways)
			most = max(most, min(free/2, free-min(free, headroomMargin))/ways)
		}
		lendable[n.id] = most
	}
	return lendable
}
