package registry

import (
	"slices"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Background copies leave each chunkserver a reserve of bytes and inodes for writers. The master
// enforces that, so it holds for chunkservers of every release. Reports of free space lag the
// copies, so each copy is charged from its start until a report must show it.

const (
	maxInodeReserve = 1 << 16  // per disk
	fileOverhead    = 16 << 10 // bytes that a replica takes beside its data and checksums
	// reportLag is how long a copy's charge outlasts it. A chunkserver measures its disks every second.
	reportLag = 2 * time.Second
)

// diskReserve is a tenth of a disk, but at most 1,024 chunks. A small disk keeps four chunks, up to
// a fifth of it.
func diskReserve(total, chunkSize uint64) uint64 {
	return min(max(total/10, min(4*chunkSize, total/5)), 1024*chunkSize)
}

// amount is some space on disks. It is negative where a reserve has been used.
type amount struct{ bytes, files int64 }

func (a amount) plus(b amount) amount  { return amount{a.bytes + b.bytes, a.files + b.files} }
func (a amount) minus(b amount) amount { return amount{a.bytes - b.bytes, a.files - b.files} }

// holds reports whether a replica of that many bytes fits. 0 stands for one that is there already.
func (a amount) holds(bytes uint64) bool { return bytes == 0 || a.bytes > int64(bytes) && a.files > 0 }

// spare is what background copies may take on a chunkserver by its last report. Its disks count
// together, because a replica moves between them when a write needs it.
func (r *Registry) spare(n *node) (a amount) {
	chunkSize := r.opts.ChunkSize
	for i, d := range n.disks {
		counted := func(other *pb.DiskStatus) bool { return other.Filesystem == d.Filesystem && inService(other) }
		if !inService(d) || d.Filesystem != "" && slices.ContainsFunc(n.disks[:i], counted) {
			continue
		}
		a.bytes += int64(d.FreeBytes) - int64(diskReserve(d.TotalBytes, chunkSize))
		if d.TotalInodes == 0 {
			a.files += unlimitedInodes
		} else {
			a.files += int64(min(d.FreeInodes, unlimitedInodes)) - int64(min(d.TotalInodes/10, maxInodeReserve))
		}
	}
	if chunkSize == 0 {
		return amount{1 << 62, 1 << 62}
	}
	a.bytes -= int64(fileOverhead + chunkSize/1024)
	return a
}

// need is how many bytes a copy of that size adds to a chunkserver, which may have an older or
// damaged replica. One of unknown length is assumed to lack nothing: see Unmeasured.
func (n *node) need(id proto.ChunkID, bytes uint64) uint64 {
	if !n.strays[id].Reusable() {
		return max(1, bytes)
	}
	if length, known := n.lengths[id]; known {
		return bytes - min(bytes, length)
	}
	return 0
}

// Reusable reports whether a new copy on the same chunkserver takes over the replica's space.
func (h Replica) Reusable() bool { return h.Version != 0 && !h.Slow && !h.Failing }

// noteLength keeps the answer to a query for as long as the replica stays the same stray.
func (n *node) noteLength(id proto.ChunkID, length uint64) {
	if _, stray := n.strays[id]; !stray {
		return
	}
	if n.lengths == nil {
		n.lengths = map[proto.ChunkID]uint64{}
	}
	n.lengths[id] = length
}

// Unmeasured returns the targets that can take a copy only if their older replica is long enough,
// and that a query would tell that of.
func (r *Registry) Unmeasured(id proto.ChunkID, bytes uint64, targets []proto.NodeID) (list []proto.NodeID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, target := range targets {
		n := r.nodes[target]
		if _, known := n.lengths[id]; !known && n.registered() && n.strays[id].Reusable() && !r.spare(n).minus(r.charges().on(n)).holds(bytes) {
			list = append(list, target)
		}
	}
	return list
}

// account holds the copies to a chunkserver that its reports may not show yet.
type account struct {
	running    amount
	young, old amount // ended since turned, and in the period before
	turned     time.Time
}

func (a *account) sum() amount { return a.running.plus(a.young).plus(a.old) }

// reported drops the charges that a report which arrives now must show.
func (a *account) reported(now time.Time) {
	if now.Sub(a.turned) >= reportLag {
		a.young, a.old, a.turned = amount{}, a.young, now
	}
}

// Charge counts a copy of that size against each target, until a report after end shows it.
func (r *Registry) Charge(targets []proto.NodeID, bytes uint64) (end func()) {
	cost := amount{int64(bytes + bytes/1024 + fileOverhead), 1}
	each := func(change func(*account)) {
		r.mu.Lock()
		defer r.mu.Unlock()
		for _, id := range targets {
			change(&r.nodes[id].copies)
		}
	}
	each(func(a *account) { a.running = a.running.plus(cost) })
	return func() {
		each(func(a *account) { a.running, a.young = a.running.minus(cost), a.young.plus(cost) })
	}
}

// charges sums the accounts by filesystem, because chunkservers may share one.
type charges map[string]amount

// charges needs mu.
func (r *Registry) charges() (sums charges) {
	for _, n := range r.ordered {
		sum := n.copies.sum()
		for i, d := range n.disks {
			same := func(other *pb.DiskStatus) bool { return other.Filesystem == d.Filesystem }
			if sum.files == 0 || d.Filesystem == "" || slices.ContainsFunc(n.disks[:i], same) {
				continue
			}
			if sums == nil {
				sums = charges{}
			}
			sums[d.Filesystem] = sums[d.Filesystem].plus(sum)
		}
	}
	return sums
}

// on returns the unreported copies that take a chunkserver's space.
func (c charges) on(n *node) amount {
	most := n.copies.sum()
	for _, d := range n.disks {
		most = amount{max(most.bytes, c[d.Filesystem].bytes), max(most.files, c[d.Filesystem].files)}
	}
	return most
}

// allCharges is no less than the charges on any one chunkserver. It needs mu.
func (r *Registry) allCharges() (sum amount) {
	for _, n := range r.ordered {
		sum = sum.plus(n.copies.sum())
	}
	return sum
}

// lazyCharges sums by filesystem only if space is so short that it matters.
type lazyCharges struct {
	r      *Registry
	all    amount
	exact  charges
	summed bool
}

// leave reports whether the charges on a chunkserver leave so many bytes of its spare space.
func (c *lazyCharges) leave(n *node, spare amount, bytes uint64) bool {
	if spare.minus(c.all).holds(bytes) {
		return true
	}
	if !c.summed {
		c.exact, c.summed = c.r.charges(), true
	}
	return spare.minus(c.exact.on(n)).holds(bytes)
}

// Affords reports whether a chunkserver can take a copy now and keep its reserve.
func (r *Registry) Affords(id proto.NodeID, chunk proto.ChunkID, bytes uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.nodes[id]
	return n != nil && r.spare(n).minus(r.charges().on(n)).holds(n.need(chunk, bytes))
}

// OnlyReserve reports whether some chunkservers could take a copy, but each only from its reserve.
func (r *Registry) OnlyReserve(req Copies) (only bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, n := range r.ordered {
		if !r.takes(n) || !req.admits(n) {
			continue
		}
		if r.spare(n).holds(n.need(req.Chunk, req.Bytes)) {
			return false
		}
		only = true
	}
	return only
}

// Cramped lists the chunkservers outside holders that could take a copy if they had the space beside
// their reserve. It returns none if one has it.
func (r *Registry) Cramped(rule Rule, chunk proto.ChunkID, holders []proto.NodeID, bytes uint64) (list []proto.NodeID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, n := range r.ordered {
		if !r.serves(n) || !n.reachable() || !rule.Allows(n.site) || slices.Contains(holders, n.id) || !slices.ContainsFunc(n.disks, inService) {
			continue
		}
		if r.takes(n) && r.spare(n).holds(n.need(chunk, bytes)) {
			return nil
		}
		list = append(list, n.id)
	}
	return list
}

// ReserveUsed returns how many bytes a chunkserver must free before background copies get any.
func (r *Registry) ReserveUsed(id proto.NodeID) uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	if n := r.nodes[id]; n != nil {
		return uint64(max(0, -r.spare(n).bytes))
	}
	return 0
}

// spareBytes is the size below which a new replica leaves the reserve alone. It needs mu.
func (r *Registry) spareBytes(n *node) uint64 {
	if a := r.spare(n); a.holds(1) {
		return min(uint64(a.bytes), n.room())
	}
	return 0
}

// KeepingReserve returns the snapshot as background work sees it: without the reserves.
func (t *Topology) KeepingReserve() *Topology {
	view := *t
	view.keepsReserve = true
	return &view
}

// KeepsReserve reports whether the snapshot came from KeepingReserve.
func (t *Topology) KeepsReserve() bool { return t.keepsReserve }

// fits reports whether a chunkserver can take a replica of that size.
func (t *Topology) fits(s *location, bytes uint64) bool {
	return s.free > bytes && (!t.keepsReserve || s.spare > bytes)
}

// NeedsReserve reports whether all copies of that size are placed better with the reserves than
// without.
func (t *Topology) NeedsReserve(rule Rule, bytes uint64) bool {
	with := t.supply(rule, func(s *location) bool { return s.free > bytes })
	return with.above(t.supply(rule, func(s *location) bool { return s.spare > bytes })) > 0
}

// AtReserve lists the chunkservers that have space, but not for that many bytes beside the reserve.
func (t *Topology) AtReserve(bytes uint64) (list []proto.NodeID) {
	for _, s := range t.ordered {
		if s.free > 0 && s.spare <= bytes {
			list = append(list, s.id)
		}
	}
	return list
}
