package leases

import "github.com/distrifs/distrifs/proto"

// holders is the list of the leases on one inode, linked by lease.next. Partial leases come after
// the others. Each lease costs one map entry: in Table.byInode if it is the first, else in
// Table.before. So finding or removing one takes the same time however many share the inode.
type holders struct{ first, last uint32 }

// holding names a lease.
type holding struct {
	inode   proto.InodeID
	account uint32
}

func (l *lease) holding() holding { return holding{l.inode, l.account()} }

// find gives the session's lease on an inode; nil: none.
func (t *Table) find(id proto.SessionID, ino proto.InodeID) *lease {
	first := t.byInode[ino].first
	if first == 0 {
		return nil
	}
	l := t.leases.at(first)
	if t.places[l.account()].id == id {
		return l
	}
	if a := t.accounts[id]; a != nil && l.next != 0 {
		if before := t.before[holding{ino, a.place}]; before != 0 {
			return t.leases.at(t.leases.at(before).next)
		}
	}
	return nil
}

func (t *Table) placeOf(l *lease) uint32 {
	if before := t.before[l.holding()]; before != 0 {
		return t.leases.at(before).next
	}
	return t.byInode[l.inode].first
}

// addHolder puts a lease into its inode's list.
func (t *Table) addHolder(place uint32) {
	l := t.leases.at(place)
	h := t.byInode[l.inode]
	switch {
	case h.first == 0:
		h = holders{place, place}
	case l.has(bitPartial):
		t.before[l.holding()] = h.last
		t.leases.at(h.last).next, h.last = place, place
	default:
		t.before[t.leases.at(h.first).holding()] = place
		l.next, h.first = h.first, place
	}
	t.byInode[l.inode] = h
}

// removeHolder takes a lease out of its inode's list.
func (t *Table) removeHolder(place uint32) {
	l := t.leases.at(place)
	h, before := t.byInode[l.inode], uint32(0)
	if h.first == place {
		h.first = l.next
	} else {
		before = t.before[l.holding()]
		delete(t.before, l.holding())
		t.leases.at(before).next = l.next
	}
	switch {
	case l.next == 0:
		h.last = before
	case before == 0:
		delete(t.before, t.leases.at(l.next).holding())
	default:
		t.before[t.leases.at(l.next).holding()] = before
	}
	if l.next = 0; h.first == 0 {
		delete(t.byInode, l.inode)
	} else {
		t.byInode[l.inode] = h
	}
}

// Awaited returns another session that has yet to return a lease which a claim is waiting for, or 0.
func (t *Table) Awaited(c *Claim) (session proto.SessionID) {
	for i := range c.items[:c.count] {
		it := &c.items[i]
		if c.queued && !it.clear && t.any(it.inode, func(l *lease, holder proto.SessionID) bool {
			session = holder
			return holder != c.Session && l.has(bitOwed)
		}) {
			return session
		}
	}
	return 0
}
