package registry

import (
	"cmp"
	"math"
	"math/bits"
	"slices"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Capacity is how much file data the cluster can place, after replication.
type Capacity struct {
	TotalBytes, FreeBytes uint64
	AvailableBytes        uint64 // of FreeBytes, what one file can take; see allocation.go
	FreeChunks            uint64 // limited by the disks' inodes
	Degraded              bool   // fewer chunkservers are in service than a write needs
	Starting              bool   // Degraded, and chunkservers have yet to register with this master
}

// unlimitedInodes stands for the inodes of a disk that reports no limit.
const unlimitedInodes = math.MaxUint32

// Capacity counts the chunkservers that get new chunks. Like Place it assumes the policy's replicas
// of each chunk while that many have space, and then fewer, down to its min-replicas. Under erasure
// coding it assumes that all data is encoded, unless too few hosts are left for that. Two tiers
// count together.
func (r *Registry) Capacity(p proto.Policy) (c Capacity) {
	replicas, least := int(p.Replicas), int(p.MinReplicas)
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.opts.Now()
	var nodes []*node
	unregistered := false
	for _, n := range r.ordered {
		if !p.Allows(n.site) {
			continue
		}
		if !n.alive || !n.stays(now) {
			unregistered = unregistered || r.awaits(n, now)
			continue
		}
		nodes = append(nodes, n)
	}
	sharers := sharers(nodes)
	total, free, inodes := make([]uint64, len(nodes)), make([]uint64, len(nodes)), make([]uint64, len(nodes))
	for i, n := range nodes {
		for _, d := range n.disks {
			if !inService(d) {
				continue
			}
			share := max(1, sharers[d.Filesystem])
			total[i] += d.TotalBytes / share
			if usable := d.FreeBytes/share + d.UnlinkingBytes; d.Fault == "" && d.FreeBytes+d.UnlinkingBytes >= r.opts.MinRoom {
				free[i] += usable
			}
			if d.TotalInodes == 0 {
				inodes[i] += unlimitedInodes
			} else {
				inodes[i] += min(d.FreeInodes/share, unlimitedInodes)
			}
		}
	}
	c.Degraded = len(nodes) < least
	c.Starting = c.Degraded && unregistered
	var codedTotal, codedFree uint64
	if p.Coded() {
		codedTotal, codedFree = r.codable(p, nodes, total), r.codable(p, nodes, free)
	}
	c.TotalBytes = placeable(total, replicas, max(1, min(least, len(nodes))))
	c.FreeBytes = min(placeable(free, replicas, least), c.TotalBytes)
	c.FreeChunks = placeable(inodes, replicas, least)
	c.AvailableBytes = min(r.available(nodes, sharers, replicas, least), c.FreeBytes)
	if c.FreeChunks <= c.AvailableBytes/max(1, r.opts.ChunkSize) {
		c.AvailableBytes = c.FreeChunks * r.opts.ChunkSize
	}
	c.TotalBytes, c.FreeBytes, c.AvailableBytes = max(c.TotalBytes, codedTotal), max(c.FreeBytes, codedFree), max(c.AvailableBytes, codedFree)
	return c
}

// codable is how many bytes fit as shards on nodes with that much space. It needs mu.
func (r *Registry) codable(p proto.Policy, nodes []*node, space []uint64) uint64 {
	r.groupDomains()
	rule, hosts, racks := ShardRule(p, int(p.Data), int(p.Parity)), make([]uint64, len(r.hosts.list)), make([]uint64, len(r.racks.list))
	var sum uint64
	for i, n := range nodes {
		if rule.Allows(n.site) {
			hosts[n.host] += space[i]
			sum += space[i]
		}
	}
	// Each stripe puts a byte on every one of its hosts.
	fit := func(stripes uint64) bool {
		clear(racks)
		for i, bytes := range hosts {
			racks[r.hosts.list[i].nodes[0].rack] += min(bytes, stripes)
		}
		var usable uint64
		for _, bytes := range racks {
			usable += min(bytes, stripes*uint64(cmp.Or(rule.PerRack, rule.Copies)))
		}
		return usable >= stripes*uint64(rule.Copies)
	}
	var stripes uint64
	for bit := uint64(1) << bits.Len64(sum/uint64(rule.Copies)) >> 1; bit > 0; bit >>= 1 {
		if fit(stripes | bit) {
			stripes |= bit
		}
	}
	return stripes * uint64(p.Data)
}

// placeable is how many units fit on servers with that much space, if each unit is stored on
// replicas distinct servers while possible, and then on no fewer than least. It consumes space.
func placeable(space []uint64, replicas, least int) (units uint64) {
	slices.Sort(space)
	slices.Reverse(space)
	for copies := min(replicas, len(space)); copies >= max(least, 1); copies = min(copies-1, len(space)) {
		var rest uint64
		for _, s := range space {
			rest += s
		}
		// A server takes one copy of a unit at most. Those too large to be filled that way take
		// a copy of every unit, and the rest share the other copies.
		large := 0
		for large < copies-1 && space[large] > rest/uint64(copies-large) {
			rest -= space[large]
			large++
		}
		fit := rest / uint64(copies-large)
		units += fit
		space = space[:large]
		for i := range space {
			space[i] -= fit
		}
	}
	return units
}

// inService reports whether a disk is healthy, be it full or not.
func inService(d *pb.DiskStatus) bool { return d.Fault == "" || d.Fault == proto.DiskFull }

// ShortOf lists the connected chunkservers that have a healthy disk, but no space for a new replica
// of that size.
func (r *Registry) ShortOf(bytes uint64) []proto.NodeID {
	return r.connectedWith(func(n *node) bool {
		return n.room() < max(bytes, r.opts.MinRoom) && slices.ContainsFunc(n.disks, inService)
	})
}

// Reclaimers lists the connected chunkservers that honour DeleteFreed.reclaim.
func (r *Registry) Reclaimers() []proto.NodeID {
	return r.connectedWith(func(n *node) bool { return slices.ContainsFunc(n.disks, (*pb.DiskStatus).GetCanReclaim) })
}

// SharedUnlinking reports whether data directories share a filesystem, and the bytes that those have
// yet to unlink.
func (r *Registry) SharedUnlinking() (bytes uint64, shared bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	count := sharers(r.ordered)
	for _, n := range r.ordered {
		for _, d := range n.disks {
			if count[d.Filesystem] > 1 {
				bytes, shared = bytes+d.UnlinkingBytes, true
			}
		}
	}
	return bytes, shared
}

func (r *Registry) connectedWith(match func(*node) bool) (list []proto.NodeID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, n := range r.ordered {
		if n.takesOrders() && match(n) {
			list = append(list, n.id)
		}
	}
	return list
}
