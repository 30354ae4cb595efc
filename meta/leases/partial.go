package leases

import "github.com/distrifs/distrifs/proto"

// A partial lease covers a part of an inode, so that clients that share the inode need not recall
// each other's leases:
//
//   - A search lease covers a directory's permissions. It is a shared lease that changes of the
//     entries leave alone.
//   - A range lease allows buffered writes to some bytes of a file. It is an exclusive lease that
//     goes together with others on other bytes. Its holder does not know the file's size or times,
//     so its own requests recall it too, except those with the scope Data.

// Scope is the part of an inode that a claim is for.
type Scope uint8

// The scopes.
const (
	Whole   Scope = iota
	Entries       // with Write: a directory's entries
	Ranges        // with Own: see AddRange
	Data          // like Whole, but granted at once to the holder of a range lease
)

// conflicts reports whether the lease at a place must be recalled for an item. own says that both
// are of one session.
func (t *Table) conflicts(it *item, place uint32, own bool) bool {
	switch l := t.leases.at(place); {
	case l.isRanges():
		return it.scope != Ranges || t.conflictsWithRanges(it, place, own)
	case it.scope == Ranges: // the session itself must stop caching, too
		return true
	case own || it.scope == Entries && l.has(bitPartial):
		return false
	default:
		return l.mode() > it.want.keep()
	}
}

// any reports whether match holds for some lease on an inode.
func (t *Table) any(ino proto.InodeID, match func(l *lease, holder proto.SessionID) bool) bool {
	for place := t.byInode[ino].first; place != 0; {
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
	for place := t.byInode[ino].first; place != 0; {
		l := t.leases.at(place)
		if l.has(bitPartial) { // as are all that follow
			break
		}
		if t.places[l.account()].id != id {
			return true
		}
		place = l.next
	}
	return false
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
	t.insert(a, dir, Shared, bitPartial)
	t.assertCompatible(id, dir)
	return true
}

// widen is grant for a session that has a partial lease. A range lease must be returned first.
func (t *Table) widen(a *account, l *lease, mode Mode, claimed bool) Mode {
	if l.isRanges() || !claimed && t.contested(a.id, l.inode, Shared) {
		return None
	}
	place := t.placeOf(l)
	t.removeHolder(place)
	l.who &^= bitPartial
	t.addHolder(place)
	l.stamp = a.sent
	return t.grant(a, l.inode, mode, t.limits, claimed)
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
