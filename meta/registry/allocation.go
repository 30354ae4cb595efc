package registry

import (
	"math/bits"
	"slices"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// One file cannot take all free space. Each replica needs some for its checksums, a disk with less
// than MinRoom gets none, and a chunk cannot be divided among what is left on several disks.
// Capacity.AvailableBytes leaves all that out, and PlaceAll can place that much.

// dataSpace returns how many bytes of file data fit on a disk that so many directories share.
func (r *Registry) dataSpace(d *pb.DiskStatus, sharers uint64) uint64 {
	free, size := d.FreeBytes/max(1, sharers)+d.UnlinkingBytes, r.opts.ChunkSize
	if d.Fault != "" || free < r.opts.MinRoom {
		return 0
	}
	high, low := bits.Mul64(free-r.opts.MinRoom, size)
	data, _ := bits.Div64(high, low, size+size/1024+fileOverhead)
	return data
}

// sharers counts the data directories of the nodes on each filesystem.
func sharers(nodes []*node) map[string]uint64 {
	count := map[string]uint64{}
	for _, n := range nodes {
		for _, d := range n.disks {
			if d.Filesystem != "" && inService(d) {
				count[d.Filesystem]++
			}
		}
	}
	return count
}

// available returns the size of the largest file that is sure to fit on the nodes. It either stays
// on the same disks, or spreads over all and may leave less than a chunk on each.
func (r *Registry) available(nodes []*node, sharers map[string]uint64, replicas, least int) uint64 {
	if least = max(least, 1); len(nodes) < least {
		return 0
	}
	emptiest, whole := make([]uint64, len(nodes)), make([]uint64, len(nodes))
	for i, n := range nodes {
		for _, d := range n.disks {
			data := r.dataSpace(d, sharers[d.Filesystem])
			emptiest[i] = max(emptiest[i], data)
			whole[i] += data - min(data, r.opts.ChunkSize)
		}
	}
	slices.Sort(emptiest)
	return max(emptiest[len(nodes)-least], placeable(whole, replicas, least))
}

// PlaceAll chooses the chains that are nil, for chunks that need these sizes, of a file that is to
// take most of the free space. Unlike Extend it counts bytes, and prefers the chunkservers that
// have the most, so that enough of them have space until the end. A chain that finds no space stays
// nil.
func (r *Registry) PlaceAll(p proto.Policy, sizes []uint64, chains [][]proto.NodeID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	rule := ReplicaRule(p)
	nodes := slices.DeleteFunc(slices.Clone(r.ordered), func(n *node) bool { return !r.serves(n) || !rule.Allows(n.site) })
	shared, left := sharers(nodes), map[proto.NodeID][]uint64{}
	for _, n := range nodes {
		for _, d := range n.disks {
			left[n.id] = append(left[n.id], r.dataSpace(d, shared[d.Filesystem]))
		}
	}
	for i, size := range sizes {
		if chains[i] == nil {
			chains[i] = r.placeOnEmptiest(p, nodes, left, size)
		}
		for _, id := range chains[i] {
			if disks := left[id]; len(disks) > 0 { // a chunkserver takes its emptiest disk
				most := slices.Max(disks)
				disks[slices.Index(disks, most)] -= min(size, most)
			}
		}
	}
}

// placeOnEmptiest returns a chain by the space that is left on each disk of the nodes, or nil.
func (r *Registry) placeOnEmptiest(p proto.Policy, nodes []*node, left map[proto.NodeID][]uint64, size uint64) []proto.NodeID {
	var candidates []candidate
	for _, n := range nodes {
		c := candidate{node: n}
		for _, data := range left[n.id] {
			c.free += int64(data / max(1, size))
		}
		if c.free > 0 && !n.distrusted() {
			candidates = append(candidates, c)
		}
	}
	chain := r.pick(ReplicaRule(p), candidates, int(p.Replicas), nil, false)
	if len(chain) < max(1, int(p.MinReplicas)) {
		return nil
	}
	return r.chooseHead(chain)
}
