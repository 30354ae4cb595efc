package leases

import "github.com/distrifs/distrifs/proto"

// A partial lease covers a part of an inode, so that clients that share the inode need not recall
// each other's leases:
//
//   - A search lease covers a directory's permissions. It is a shared lease that changes of the
//     entries leave alone.
//   - A chunk lease allows buffered writes to some chunks of a file. It is an exclusive lease that
//     goes together with others on other chunks. Its holder does not know the file's size or times,
//     so its own requests recall it too, except those with the scope Data.

// Scope is the part of an inode that a claim is for.
type Scope uint8

// The scopes.
const (
	Whole   Scope = iota
	Entries       // with Write: a directory's entries
	Chunks        // with Own: see AddChunks
	Data          // like Whole, but granted at once to the holder of a chunk lease
)

// Span is the chunk indexes from First up to, but without, End.
type Span struct{ First, End uint64 }

func (s Span) overlaps(other Span) bool { return s.First < other.End && other.First < s.End }

func (l *lease) isChunks() bool { return l.has(bitPartial) && l.mode() == Exclusive }

// conflicts reports whether the lease at a place must be recalled for an item. own says that both
// are of one session.
func (t *Table) conflicts(it *item, place uint32, own bool) bool {
	switch l := t.leases.at(place); {
	case l.isChunks():
		return it.scope != Chunks || !own && t.spans[place].overlaps(it.claim.chunks)
	case it.scope == Chunks: // the session itself must stop caching, too
		return true
	case own || it.scope == Entries && l.has(bitPartial):
		return false
	default:
		return l.mode() > it.want.keep()
	}
}

// any reports whether match holds for some lease on an inode.
func (t *Table) any(ino proto.InodeID, match func(l *lease, holder proto.SessionID) bool) bool {
	for place := t.byInode[ino]; place != 0; {
		l := t.leases.at(place)
		if match(l, t.places[l.account()].id) {
			return true
		}
		place = l.next
	}
	return false
}

// CachedByOthers reports whether another session has a lease on all of an inode.
func (t *Table) CachedByOthers(id proto.SessionID, ino proto.InodeID) bool {
	return t.any(ino, func(l *lease, holder proto.SessionID) bool { return holder != id && !l.has(bitPartial) })
}

// GrantSearch gives a session a search lease on a directory, if nobody has to wait for that. It
// reports whether the session has one, or more.
func (t *Table) GrantSearch(id proto.SessionID, dir proto.InodeID) bool {
	a := t.accounts[id]
	if a == nil || t.paused > 0 {
		return false
	}
	if _, owed := a.debts[dir]; owed {
		return false
	}
	if l := t.find(id, dir); l != nil {
		l.who |= bitUsed
		return true
	}
	if t.contested(id, dir, Shared) {
		if p := t.points[dir]; p.wants[Write]+p.wants[Own] > p.entries {
			return false
		}
	}
	if !t.Free(id, dir, Shared) || !t.room(a, t.limits) {
		return false
	}
	t.leases.at(t.insert(a, dir, Shared)).who |= bitPartial
	return true
}

// widen is grant for a session that has a partial lease. A chunk lease must be returned first.
func (t *Table) widen(a *account, l *lease, mode Mode, claimed bool) Mode {
	if l.isChunks() || !claimed && t.contested(a.id, l.inode, Shared) {
		return None
	}
	l.who &^= bitPartial
	l.stamp = a.sent
	return t.grant(a, l.inode, mode, t.limits, claimed)
}

// HoldsChunks reports whether a session has a chunk lease on a file, recalled or not.
func (t *Table) HoldsChunks(id proto.SessionID, ino proto.InodeID) bool {
	l := t.find(id, ino)
	return l != nil && l.isChunks()
}

// HasOtherWriters reports whether another session may be writing to a file or waits to do so.
func (t *Table) HasOtherWriters(id proto.SessionID, ino proto.InodeID) bool {
	if p := t.points[ino]; p != nil {
		for it := p.first; it != nil; it = it.next {
			if it.want == Own && it.claim.Session != id {
				return true
			}
		}
	}
	return t.any(ino, func(l *lease, holder proto.SessionID) bool { return holder != id && l.mode() == Exclusive })
}

// AddChunks makes an empty claim one for a chunk lease. A session has one span of a file, so the
// claim includes the one that it holds.
func (t *Table) AddChunks(c *Claim, ino proto.InodeID, wanted Span) {
	c.AddScoped(ino, Own, Chunks)
	if c.chunks = wanted; t.HoldsChunks(c.Session, ino) {
		c.chunks = hull(wanted, t.spans[t.placeOf(t.find(c.Session, ino))])
	}
}

func hull(a, b Span) Span { return Span{min(a.First, b.First), max(a.End, b.End)} }

// AcquireChunks turns a granted claim from AddChunks into a lease. It fails if the session has too
// many leases, or if one of its other requests has come in between.
func (t *Table) AcquireChunks(c *Claim) (_ Span, ok bool) {
	a, ino := t.accounts[c.Session], c.items[0].inode
	if a == nil || t.paused > 0 {
		return Span{}, false
	}
	for it := t.points[ino].first; it != nil; it = it.next {
		if it.clear && it.want == Write && it.scope != Data { // it may be setting a set-ID bit
			return Span{}, false
		}
	}
	span, own := c.chunks, uint32(0)
	if t.HoldsChunks(a.id, ino) {
		own = t.placeOf(t.find(a.id, ino))
		span = hull(span, t.spans[own])
	}
	if _, owed := a.debts[ino]; owed || t.taken(ino, span, own) || own == 0 && !t.room(a, t.claimedLimits()) {
		return Span{}, false
	}
	if own == 0 {
		own = t.insertChunks(a, ino)
	}
	t.spans[own] = span
	t.settle(ino) // the session's requests with the scope Data stop waiting
	return span, true
}

// taken reports whether a lease, other than the one at a place, covers any of a file's chunks.
func (t *Table) taken(ino proto.InodeID, span Span, except uint32) bool {
	for place := t.byInode[ino]; place != 0; place = t.leases.at(place).next {
		if place != except && (!t.leases.at(place).isChunks() || t.spans[place].overlaps(span)) {
			return true
		}
	}
	return false
}

func (t *Table) insertChunks(a *account, ino proto.InodeID) (place uint32) {
	place = t.insert(a, ino, Exclusive)
	t.leases.at(place).who |= bitPartial
	return place
}

// RestoreChunks is Restore for a chunk lease.
func (t *Table) RestoreChunks(id proto.SessionID, ino proto.InodeID, span Span) bool {
	a := t.accounts[id]
	if a == nil || t.find(id, ino) != nil {
		return a != nil
	}
	// During the grace period, only the holders of chunk leases have claims on such a file.
	if t.taken(ino, span, 0) || t.held >= t.limits.Held || a.held >= t.limits.HeldBySession {
		t.refuse(a, ino)
		return false
	}
	t.spans[t.insertChunks(a, ino)] = span
	return true
}
