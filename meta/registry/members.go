package registry

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Member is one member of a chain as the registry sees it.
type Member struct {
	Node      proto.NodeID
	Address   string
	Alive     bool          // heard of within the dead-after time
	Connected bool          // takes orders
	Known     bool          // what Holds says is all it has
	Silence   time.Duration // since it was last heard of; since the master's start if never
	Gone      time.Duration // since its process is known to be gone; negative: it is not
	Holds     Replica

	Registered bool // in this term
	Presumed   bool // it has registered, and has said nothing of the chunk in this term yet
	LostPower  bool // its start has followed an unclean stop

	CopiedAt uint64 // see Identity
	Writes   uint32 // that its replica has counted; the registry does not know them, so this is 0 until queried

	Leaving        bool // it is decommissioned or the disk is slow; see Topology.Leaves
	Decommissioned bool // an operator waits for that: for the chunkserver, or for a disk that overflows
	Maintenance    bool // its silence is expected: it is not given up

	// Unreachable is how long it has been alive but out of reach of other chunkservers, or overdue
	// with its block report; 0: it is neither.
	Unreachable time.Duration
}

// dependable decides, for all repairs and reports, whether a replica or shard counts as redundancy.
// One that does not may still be the last copy, so this is never a reason to delete it.
func dependable(serverAvailable bool, held Replica) bool {
	return serverAvailable && held.Version != 0 && held.Sound() && !held.Failing
}

// Dependable tells whether the member's replica or shard can be counted on, if its version is right.
func (m Member) Dependable() bool { return dependable(m.Alive && m.Unreachable == 0, m.Holds) }

// Good tells whether the member holds a sound replica of the version. It need not be Dependable.
func (m Member) Good(v proto.Version) bool {
	return m.Alive && m.Holds.Version == v && m.Holds.Sound()
}

// Members describes a chunk's chain, in its order.
func (r *Registry) Members(c state.Chunk) []Member {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.opts.Now()
	members := make([]Member, len(c.Chain))
	for i, id := range c.Chain {
		members[i].Node, members[i].Gone = id, -1
		n := r.nodes[id]
		if n == nil {
			members[i].Silence = now.Sub(r.started)
			continue
		}
		members[i] = Member{
			Node: id, Address: n.address, Alive: n.alive, Connected: n.takesOrders(),
			Known: n.knows(c.ID), Silence: r.silence(n, now), Gone: r.gone(n, now), Holds: r.holds(n, c.ID, &c),
		}
		members[i].Registered, members[i].Presumed = n.registered(), n.presumed(c.ID, members[i].Holds)
		members[i].LostPower, members[i].CopiedAt = n.lostPower, n.copiedAt
		slow := members[i].Holds.Slow && !members[i].Holds.Offline()
		members[i].Leaving = n.leaving || slow
		members[i].Decommissioned = n.leaving || slow && slices.ContainsFunc(n.disks, (*pb.DiskStatus).GetDecommissioned)
		if n.alive && !n.reachable() {
			members[i].Unreachable = max(1, now.Sub(cmp.Or(n.unreachable, n.overdue)))
		}
		if now.Before(n.away) {
			members[i].Maintenance, members[i].Silence, members[i].Gone = true, 0, -1
			members[i].Unreachable = min(members[i].Unreachable, 1) // it is not given up either
		}
	}
	return members
}

// Unreported counts the members of a chunk's chain that may turn out to have a replica: those that
// are sending their first report of this term, and those that still have time to register.
func (r *Registry) Unreported(c state.Chunk) (reporting, expected int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range c.Chain {
		switch n := r.nodes[id]; {
		case n == nil || !n.overdue.IsZero():
		case n.presumed(c.ID, r.holds(n, c.ID, &c)):
			reporting++
		case !n.registered() && r.awaits(n, r.opts.Now()):
			expected++
		}
	}
	return reporting, expected
}

// Intact tells whether all members of a chunk's chain are alive and have a replica that nothing is wrong with.
func (r *Registry) Intact(c *state.Chunk) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.bits(c.ID) != 1<<len(c.Chain)-1 {
		return false
	}
	for _, id := range c.Chain {
		if n := r.nodes[id]; n == nil || !n.alive || !n.reachable() {
			return false
		}
	}
	return true
}

// Holds is what a chunkserver holds of a chunk.
func (r *Registry) Holds(id proto.NodeID, c state.Chunk) Replica {
	r.mu.Lock()
	defer r.mu.Unlock()
	if n := r.nodes[id]; n != nil {
		return r.holds(n, c.ID, &c)
	}
	return Replica{}
}

// Address is where a chunkserver's data plane listens; empty if it is not alive.
func (r *Registry) Address(id proto.NodeID) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if n := r.nodes[id]; n != nil && n.alive {
		return n.address
	}
	return ""
}

// Status describes every chunkserver that was ever registered, in order of ids.
func (r *Registry) Status() []*pb.NodeStatus {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.opts.Now()
	list := make([]*pb.NodeStatus, len(r.ordered))
	for i, n := range r.ordered {
		total, free := n.space()
		list[i] = &pb.NodeStatus{
			Node: uint32(n.id), Address: n.address, Alive: n.alive, LastHeardMs: uint64(now.Sub(n.heard).Milliseconds()),
			TotalBytes: total, FreeBytes: free, Chunks: n.chunks, Version: n.version, Disks: n.disks,
			Host: n.hostName(), Rack: n.site.Rack, Labels: n.site.Labels, Process: n.process, Identity: n.credentials,
			Unreachable: n.alive && n.cutOff(), Decommissioned: n.leaving, Reporting: n.alive && (!n.known || len(n.doubts) > 0),
		}
		list[i].Awaited = !n.alive && !n.registered() && now.Sub(n.heard) < r.opts.DeadAfter
		if now.Before(n.away) {
			list[i].Maintenance = n.away.Unix()
		}
	}
	return list
}

// space is that of the disks in service.
func (n *node) space() (total, free uint64) { return n.spaceOf(inService) }

func (n *node) spaceOf(counts func(*pb.DiskStatus) bool) (total, free uint64) {
	for _, d := range n.disks {
		if counts(d) {
			total, free = total+d.TotalBytes, free+d.FreeBytes
		}
	}
	return total, free
}

// Connected tells whether a chunkserver takes orders.
func (r *Registry) Connected(id proto.NodeID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.nodes[id]
	return n != nil && n.takesOrders()
}

// Roomy tells whether a chunkserver may be given a chunk.
func (r *Registry) Roomy(id proto.NodeID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.nodes[id]
	return n != nil && r.takes(n)
}

// takes tells whether a chunkserver may be given a chunk.
func (r *Registry) takes(n *node) bool { return r.takesAt(n, r.opts.Now()) }

func (r *Registry) takesAt(n *node, now time.Time) bool {
	return n.serves(now) && n.reachable() && n.room() >= r.opts.MinRoom
}

// serves tells whether a chunkserver is there, and is meant to stay.
func (r *Registry) serves(n *node) bool { return n.serves(r.opts.Now()) }

func (n *node) serves(now time.Time) bool {
	return n.takesOrders() && n.stays(now)
}

// stays tells whether it is neither decommissioned nor in maintenance.
func (n *node) stays(now time.Time) bool { return !n.leaving && !now.Before(n.away) }

// awaits tells whether a chunkserver that is not there may be about to come back: it was heard of
// lately, or this master has just started. It needs mu.
func (r *Registry) awaits(n *node, now time.Time) bool {
	return !n.takesOrders() && n.stays(now) && n.buried.IsZero() && now.Sub(n.heard) < r.opts.DeadAfter
}

// OthersFor counts the chunkservers with room that a rule admits, beside those in a chain.
func (r *Registry) OthersFor(rule Rule, chain []proto.NodeID) (count int) {
	return r.OthersUpTo(math.MaxInt, rule, chain)
}

// OthersUpTo is OthersFor that stops counting at a limit.
func (r *Registry) OthersUpTo(limit int, rule Rule, chain []proto.NodeID) (count int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.opts.Now()
	for _, n := range r.ordered {
		if count == limit {
			break
		}
		if r.takesAt(n, now) && rule.Allows(n.site) && !slices.Contains(chain, n.id) {
			count++
		}
	}
	return count
}

// Awaits tells whether a chunkserver beside those in a chain may be about to come back: it may have room.
func (r *Registry) Awaits(chain []proto.NodeID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.opts.Now()
	return slices.ContainsFunc(r.ordered, func(n *node) bool { return r.awaits(n, now) && !slices.Contains(chain, n.id) })
}

// LastAddress is where a chunkserver's data plane listened last, alive or not.
func (r *Registry) LastAddress(id proto.NodeID) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if n := r.nodes[id]; n != nil {
		return n.address
	}
	return ""
}

// Disks returns a chunkserver's data directories as of its last heartbeat. The result is read-only.
func (r *Registry) Disks(id proto.NodeID) []*pb.DiskStatus {
	r.mu.Lock()
	defer r.mu.Unlock()
	if n := r.nodes[id]; n != nil {
		return n.disks
	}
	return nil
}
