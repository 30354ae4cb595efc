package health

import (
	"slices"
	"time"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

const (
	// FirstVersion is the version of a newly assigned chunk.
	FirstVersion proto.Version = 1
	// MaxReplicas is the longest chain: the registry has one presence bit per member.
	MaxReplicas = proto.MaxReplicas
)

// Status is how far a member of a chain can be trusted.
type Status uint8

// The package documentation defines the statuses.
const (
	Good Status = iota
	Lagging
	Pending
	Lost
)

// Chain is the condition of a chunk's chain at one moment.
type Chain struct {
	Chunk   state.Chunk
	Members []registry.Member // in chain order
	Status  []Status          // of each member

	verifiable bool
}

// Assess classifies the members of a chunk's chain. A member is lost after giveUp of silence.
func Assess(c state.Chunk, members []registry.Member, giveUp time.Duration) Chain {
	mayVerify, anyVerified := verifiable(c, members, giveUp)
	status := make([]Status, len(members))
	healthy := false // there is a good replica on a working disk that others can reach
	lagging := false // or one that a resync at the next version makes good
	for i, m := range members {
		switch {
		case m.Good(c.Version):
			status[i] = Good
			healthy = healthy || m.Dependable()
		case m.Alive && UpToDate(m.Holds, c) && m.Holds.Whole() && (m.Known || !m.Holds.Unclean):
			status[i] = Lagging
			lagging = lagging || m.Unreachable == 0 && m.Connected && !m.Holds.Failing
		case m.Silence < giveUp && !(m.Connected && m.Known), m.Holds.Unverified && mayVerify && !anyVerified:
			status[i] = Pending
		default:
			status[i] = Lost
		}
	}
	// No write should wait for a failed disk or network, but the last good replica is never given up.
	for i, m := range members {
		switch {
		case !healthy && lagging && (m.Unreachable > 0 || m.Holds.Offline()) && status[i] != Lost:
			status[i] = Pending
		case !healthy:
		case status[i] != Pending && m.Holds.Failing, m.Unreachable >= giveUp:
			status[i] = Lost
		case m.Unreachable > 0 && status[i] != Lost:
			status[i] = Pending
		}
	}
	return Chain{c, members, status, mayVerify}
}

// UpToDate reports whether a replica has the chunk's version or the previous one.
func UpToDate(held registry.Replica, c state.Chunk) bool {
	return held.Version != 0 && (held.Version == c.Version || held.Version.Precedes(c.Version))
}

// Superseded reports whether a chunk can do without a replica outside its chain. An uncommitted chunk
// is not repaired, so it may never become complete; an older replica of it has nothing durable to add.
func Superseded(stray registry.Replica, c state.Chunk, complete bool) bool {
	return complete || !c.Committed && stray.Version < c.Version
}

// Eligible reports whether a member is connected and its replica could become authoritative
// through a resync. A copy cannot: a new version would hide how old it is.
func Eligible(m registry.Member, c state.Chunk) bool {
	return m.Connected && UpToDate(m.Holds, c) && !m.Holds.Corrupt && !m.Holds.IsCopy()
}

// Select lists the members that satisfy a condition, in chain order.
func (h Chain) Select(want func(registry.Member) bool) (nodes []proto.NodeID) {
	for _, m := range h.Members {
		if want(m) {
			nodes = append(nodes, m.Node)
		}
	}
	return nodes
}

// Sources lists the connected members with a good replica.
func (h Chain) Sources() []proto.NodeID {
	return h.Select(func(m registry.Member) bool { return m.Connected && m.Good(h.Chunk.Version) })
}

// Lagging lists the connected members that need a resync.
func (h Chain) Lagging() (nodes []proto.NodeID) {
	for i, m := range h.Members {
		if h.Status[i] == Lagging && m.Connected {
			nodes = append(nodes, m.Node)
		}
	}
	return nodes
}

// Patchable lists the members whose replicas are intact except for some corrupt blocks.
func (h Chain) Patchable() []proto.NodeID {
	return h.Select(func(m registry.Member) bool {
		held := m.Holds
		return m.Connected && UpToDate(held, h.Chunk) && !held.Sound() && !held.Unclean && !held.Failing
	})
}

// MayLoseWrites reports whether a chain of these nodes may lack bytes that were acknowledged but
// not synced: all their replicas were being written when their machines stopped.
func (h Chain) MayLoseWrites(nodes []proto.NodeID) bool {
	gaps := false
	for _, m := range h.Members {
		if !slices.Contains(nodes, m.Node) || !UpToDate(m.Holds, h.Chunk) {
			continue
		}
		if m.Holds.Whole() {
			return false
		}
		gaps = true
	}
	return gaps
}

func (h Chain) allLost() bool {
	return !slices.ContainsFunc(h.Status, func(s Status) bool { return s != Lost })
}

// Hopeless reports whether no member has the chunk's data or can still turn out to have it.
func (h Chain) Hopeless() bool { return h.allLost() && h.lastResort() < 0 }

// WillServe reports whether a member can be read, now or after a resync. Every change of version
// passes through a moment without a good member. A failed disk cannot take part in a resync.
func (h Chain) WillServe() bool {
	lastResort := h.lastResort()
	for i, m := range h.Members {
		if h.Status[i] == Good && !m.Holds.Offline() || (h.Status[i] == Lagging || i == lastResort) && !m.Holds.Failing {
			return true
		}
	}
	return false
}

// Readable says for each member whether clients may use it. A newly assigned chunk has no
// replicas yet: its first write creates them.
func (h Chain) Readable() []bool {
	c, ok := &h.Chunk, make([]bool, len(h.Members))
	anyReachable := slices.ContainsFunc(h.Members, func(m registry.Member) bool { return m.Alive && m.Unreachable == 0 })
	for i, m := range h.Members {
		fresh := !c.Committed && c.Version == FirstVersion && m.Alive && m.Holds.Version == 0 && (m.Unreachable == 0 || !anyReachable)
		ok[i] = h.Status[i] == Good || fresh
	}
	if i := h.lastResort(); i >= 0 && h.Members[i].Holds.Version == c.Version {
		ok[i] = true
	}
	return ok
}

// OnlyPresumed reports whether clients have only presumed replicas to read from.
func (h Chain) OnlyPresumed() bool {
	return h.Chunk.Committed && !slices.Contains(h.Status, Good) &&
		slices.ContainsFunc(h.Members, func(m registry.Member) bool { return m.Presumed })
}

// usable says for each member whether the next chain can start from it. A member without a replica
// qualifies only while the chunk is unwritten.
func (h Chain) usable(unwritten bool) []bool {
	ok := h.Readable()
	for i, m := range h.Members {
		ok[i] = ok[i] && (unwritten || m.Holds.Version != 0)
	}
	if i := h.lastResort(); i >= 0 {
		ok[i] = !h.NeedsGuess(h.Members[i])
	}
	return ok
}

// Survivors lists the usable, connected members that are not suspects. accuser is the member that
// blamed its successor in the previous failure, or 0. If it does so again, it is dropped instead of
// the successor: one faulty member must not evict the healthy ones in turn.
func (h Chain) Survivors(unwritten bool, suspects []proto.NodeID, accuser proto.NodeID) (nodes []proto.NodeID) {
	usable := h.usable(unwritten)
	for i, m := range h.Members {
		suspect := slices.Contains(suspects, m.Node)
		if suspect && i > 0 && h.Chunk.Chain[i-1] == accuser {
			suspect = false
		}
		if m.Node == accuser && i+1 < len(h.Members) && slices.Contains(suspects, h.Members[i+1].Node) {
			suspect = true
		}
		if usable[i] && m.Connected && !suspect {
			nodes = append(nodes, m.Node)
		}
	}
	return nodes
}

// Refillable lists the connected members that have lost their replica and could take a new copy.
func (h Chain) Refillable(unwritten bool, suspects []proto.NodeID) (nodes []proto.NodeID) {
	usable := h.usable(unwritten)
	for i, m := range h.Members {
		if h.Status[i] == Lost && !usable[i] && m.Connected && m.Known && m.Unreachable == 0 && !slices.Contains(suspects, m.Node) {
			nodes = append(nodes, m.Node)
		}
	}
	return nodes
}
