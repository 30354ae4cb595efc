package health

import (
	"slices"

	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// trust is what a replica is known to hold, from least to most.
type trust uint8

const (
	nothing        trust = iota // absent, corrupt, or of a version that the chain has left behind
	oldCopy                     // from a copy of its directory: it may lack synced writes
	syncedPrevious              // every synced write; no write was acknowledged at the current version
	synced                      // every synced write
	acknowledged                // every acknowledged write, though its process died during one
	sound                       // every acknowledged write, at the previous version
	current                     // good
)

func trustIn(held registry.Replica, v proto.Version) trust {
	switch {
	case held.Version == 0 || held.Version > v || held.Corrupt:
		return nothing
	case held.IsCopy():
		return oldCopy
	case held.Version != v && !held.Version.Precedes(v):
		return nothing
	case held.Sound() && held.Version == v:
		return current
	case held.Sound():
		return sound
	case held.Whole():
		return acknowledged
	case held.Version == v:
		return synced
	}
	return syncedPrevious
}

// better reports whether a member outranks another. Overwrites raise no version, so between copies
// the write counts come first.
func better(a, b registry.Member, v proto.Version) bool {
	if trustIn(a.Holds, v) == oldCopy && trustIn(b.Holds, v) == oldCopy && newer(a, b) != 0 {
		return newer(a, b) > 0
	}
	return slices.Compare(evidence(a, v), evidence(b, v)) > 0
}

// evidence ranks a member: the first element that differs decides, and higher is better.
func evidence(m registry.Member, v proto.Version) []uint64 {
	held, t := m.Holds, trustIn(m.Holds, v)
	var copiedAt uint64 // orders copies that have not counted their writes
	if held.Outdated {
		copiedAt = m.CopiedAt
	}
	unless := func(flaw bool) uint64 {
		if flaw {
			return 0
		}
		return 1
	}
	// A failed disk cannot take a version. All others wait for the source, so it should not be slow.
	return []uint64{uint64(t), unless(held.Outdated), unless(held.Failing), copiedAt, unless(held.Torn), unless(held.Slow || m.Unreachable > 0)}
}

// Verdict says whether the best replica of a chunk may become authoritative.
type Verdict uint8

// The verdicts.
const (
	NoReplica Verdict = iota
	Withheld          // it could replace better data: only an operator may choose it
	Guess             // it may be damaged or old, but no other member has anything better
	Certain           // it has every synced write, and matches its checksums
)

// Choose returns the position of the member with the best evidence among the candidates, or -1, and
// whether a chunk at version v may continue from it. The order of members breaks ties. Time plays no
// part: a replica that is withheld for an absent member stays so until that returns.
func Choose(v proto.Version, members []registry.Member, candidate func(registry.Member) bool) (best int, verdict Verdict) {
	best = -1
	for i, m := range members {
		if candidate(m) && trustIn(m.Holds, v) != nothing && (best < 0 || better(m, members[best], v)) {
			best = i
		}
	}
	if best < 0 {
		return best, NoReplica
	}
	unheard := func(m registry.Member) bool { return !m.Connected || !m.Known }
	// Even a corrupt replica has newer bytes than a copy, in all its other blocks.
	mayBeNewer := func(m registry.Member) bool {
		return unheard(m) || !m.Holds.IsCopy() && m.Holds.Version != 0 && (m.Holds.Version >= v || m.Holds.Version.Precedes(v))
	}
	mayHaveBlock := func(m registry.Member) bool { return unheard(m) || m.Unreachable > 0 && mayBeNewer(m) }
	switch held := members[best].Holds; {
	case held.Outdated, held.Unverified, held.IsCopy() && (held.Version != v || slices.ContainsFunc(members, mayBeNewer)):
		return best, Withheld
	case held.Torn && !held.Complete && slices.ContainsFunc(members, mayHaveBlock): // and cannot be a witness yet
		return best, Withheld
	case held.Torn || held.IsCopy():
		return best, Guess
	}
	return best, Certain
}

// chooseLast is Choose for a chain whose members are all lost.
func (h Chain) chooseLast() (best int, verdict Verdict) {
	if !h.allLost() {
		return -1, NoReplica
	}
	best, verdict = Choose(h.Chunk.Version, h.Members, func(m registry.Member) bool { return m.Alive })
	if verdict == Withheld && !h.Chunk.Committed && !h.Members[best].Holds.IsCopy() {
		verdict = Guess // nothing in the chunk was promised to be durable, and repair does not visit it
	}
	return best, verdict
}

// lastResort returns the position of the last resort, or -1 if there is none or a better replica
// may still appear.
func (h Chain) lastResort() int {
	if best, verdict := h.chooseLast(); verdict >= Guess {
		return best
	}
	return -1
}

// LastResort returns the member that the chunk continues from if all are lost.
func (h Chain) LastResort() (m registry.Member, ok bool) {
	if i := h.lastResort(); i >= 0 {
		return h.Members[i], true
	}
	return m, false
}

// NeedsGuess reports whether continuing from a member could replace synced data by other bytes.
// No ordinary change of the chain may do that.
func (h Chain) NeedsGuess(source registry.Member) bool {
	return source.Holds.IsCopy() || source.Holds.Torn && h.MayLoseWrites(h.Chunk.Chain)
}

// Withheld returns the best remaining member if only an operator may choose it.
func (h Chain) Withheld() (m registry.Member, ok bool) {
	if best, verdict := h.chooseLast(); verdict == Withheld {
		return h.Members[best], true
	}
	return m, false
}

// ResyncSource chooses the member that the others are resynced from: one that already has the
// version, or else the best of nodes, but never a copy. It returns the zero Member if there is none.
func (h Chain) ResyncSource(nodes []proto.NodeID) registry.Member {
	c, members := h.Chunk, h.Members
	if fenced(c) { // the head may not have reported a refused write yet
		members = slices.Clone(members)
		slices.Reverse(members)
	}
	candidate := func(m registry.Member) bool {
		return m.Connected && !m.Holds.IsCopy() && (m.Good(c.Version) || slices.Contains(nodes, m.Node))
	}
	best, _ := Choose(c.Version, members, candidate)
	if best < 0 { // the chunk may be unwritten
		best = slices.IndexFunc(members, candidate)
	}
	if best < 0 {
		return registry.Member{}
	}
	return members[best]
}

// Torn lists the members that compete to become authoritative, if the best of them is torn.
func (h Chain) Torn() []proto.NodeID {
	v, connected := h.Chunk.Version, func(m registry.Member) bool { return m.Connected }
	best, _ := Choose(v, h.Members, connected)
	if best < 0 {
		return nil
	}
	held := h.Members[best].Holds
	if !held.Torn || held.IsCopy() || !held.Complete && !h.allLost() {
		return nil
	}
	return h.Select(func(m registry.Member) bool {
		return m.Connected && m.Holds.Torn && !m.Holds.Failing && trustIn(m.Holds, v) == trustIn(held, v)
	})
}

// Witnesses lists the other members that can be read and have every synced write, at least in the
// blocks that match their checksums.
func (h Chain) Witnesses(of proto.NodeID) []registry.Member {
	return slices.DeleteFunc(slices.Clone(h.Members), func(m registry.Member) bool {
		return m.Node == of || !m.Connected || m.Unreachable > 0 || !UpToDate(m.Holds, h.Chunk) || m.Holds.Copied || m.Holds.Outdated
	})
}
