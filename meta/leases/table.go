package leases

import (
	"time"

	"github.com/distrifs/distrifs/proto"
)

// Limits bound the leases that are granted with answers. What is asked for by itself is
// given up to an eighth more.
type Limits struct {
	Held          int // by all sessions together
	HeldBySession int
}

// maxRestored replaces Limits.Held for leases from before the table was made. Their holders may
// have unwritten changes, and the master that granted them may have had a higher limit.
const maxRestored = 64 << 20

// Table knows who holds which lease, who claims what, and who owes what.
type Table struct {
	limits   Limits
	now      func() time.Time
	leases   slab
	held     int
	byInode  map[proto.InodeID]holders
	before   map[holding]uint32 // for each lease but the first on its inode, the place of the one before
	points   map[proto.InodeID]*point
	spare    *point // points to be used again, linked
	accounts map[proto.SessionID]*account
	places   []*account // by lease.account
	vacant   []uint32   // places
	news     []proto.SessionID
	waiting  int      // claims that are not granted
	recalls  uint64   // sent so far
	pressed  *account // was asked last for leases because there were too many; nil: nobody was
	paused   int      // see Pause

	ranges     map[uint32]*rangeLease // by place
	rangeCount int                    // in all of them
	zeroTail   map[proto.InodeID]bool // see ZeroTail

	inSnapshot map[proto.SnapshotID]int // leases; no entry is 0
}

// New makes an empty table.
func New(limits Limits, now func() time.Time) *Table {
	return &Table{
		limits: limits, now: now, ranges: map[uint32]*rangeLease{}, zeroTail: map[proto.InodeID]bool{},
		inSnapshot: map[proto.SnapshotID]int{},
		byInode:    map[proto.InodeID]holders{}, before: map[holding]uint32{},
		points: map[proto.InodeID]*point{}, accounts: map[proto.SessionID]*account{},
	}
}

// Stats are for operators.
type Stats struct {
	Held    int    // leases
	Waiting int    // claims
	Recalls uint64 // sent so far
}

// Stats counts.
func (t *Table) Stats() Stats { return Stats{t.held, t.waiting, t.recalls} }

// Holds tells in which mode a session has a lease, recalled or not. A partial one counts as None.
func (t *Table) Holds(id proto.SessionID, ino proto.InodeID) Mode {
	if l := t.find(id, ino); l != nil && !l.has(bitPartial) {
		return l.mode()
	}
	return None
}

// Free tells whether no other session has a lease on an inode beyond the mode. A range
// lease counts even if it is the session's own.
func (t *Table) Free(id proto.SessionID, ino proto.InodeID, beyond Mode) bool {
	for place := t.byInode[ino].first; place != 0; {
		l := t.leases.at(place)
		if l.mode() > beyond && (t.places[l.account()].id != id || l.isRanges()) {
			return false
		}
		if beyond == Shared && l.mode() == Shared {
			return true // then all are
		}
		place = l.next
	}
	return true
}

// Grant gives a session a lease that comes with an answer, if nobody has to wait for
// that, and tells what it may rely on from now on: up to the mode that was asked for,
// or what it had already.
func (t *Table) Grant(id proto.SessionID, ino proto.InodeID, mode Mode) Mode {
	a := t.accounts[id]
	if a == nil {
		return None
	}
	return t.grant(a, ino, mode, t.limits, false)
}

// grant needs claimed if the session's own claim on the inode has been granted, and
// holds others back.
func (t *Table) grant(a *account, ino proto.InodeID, mode Mode, limits Limits, claimed bool) Mode {
	if t.paused > 0 {
		return None
	}
	l := t.find(a.id, ino)
	if l == nil && len(a.debts) > 0 {
		if _, owed := a.debts[ino]; owed {
			return None
		}
	}
	if l != nil {
		if l.has(bitOwed) {
			return None
		}
		l.who = l.who&^bitSpent | bitUsed
		if l.has(bitPartial) {
			return t.widen(a, l, mode, claimed)
		}
		if l.mode() >= mode {
			return l.mode()
		}
	}
	if !claimed && mode == Exclusive && (t.contested(a.id, ino, Exclusive) || !t.Free(a.id, ino, None)) {
		if l != nil {
			return l.mode()
		}
		mode = Shared
	}
	if l != nil {
		l.setMode(mode)
		l.stamp = a.sent
		t.assertCompatible(a.id, ino)
		return mode
	}
	if !claimed && (t.contested(a.id, ino, mode) || !t.Free(a.id, ino, Shared)) {
		return None
	}
	if !t.room(a, limits) {
		return None
	}
	t.insert(a, ino, mode, 0)
	t.assertCompatible(a.id, ino)
	return mode
}

// AtLimit reports whether a session, or all together, hold as many leases as they may.
func (t *Table) AtLimit(id proto.SessionID) bool {
	a := t.accounts[id]
	return t.held >= t.limits.Held || a != nil && a.held >= t.limits.HeldBySession
}

// room tells whether one more lease may be granted, and asks for some back if not.
func (t *Table) room(a *account, limits Limits) bool {
	if a.held >= limits.HeldBySession {
		if len(a.debts) == 0 {
			t.trim(a, share(a.held))
		}
		return false
	}
	if t.held >= limits.Held {
		if t.pressed != nil && t.accounts[t.pressed.id] == t.pressed && len(t.pressed.debts) > 0 {
			return false // some are being given back
		}
		most := a
		for _, other := range t.accounts {
			if other.held > most.held {
				most = other
			}
		}
		if t.pressed = most; len(most.debts) == 0 {
			t.trim(most, share(most.held))
		}
		return false
	}
	return true
}

// share is how many of its leases a session is asked for at once.
func share(held int) int { return held/16 + 1 }

// insert adds a lease. bits is 0 or bitPartial.
func (t *Table) insert(a *account, ino proto.InodeID, mode Mode, bits uint32) (place uint32) {
	place = t.leases.alloc()
	*t.leases.at(place) = lease{inode: ino, stamp: a.sent, who: a.place<<accountBits | bits | uint32(mode)}
	t.addHolder(place)
	t.append(a, place)
	a.held++
	t.held++
	t.countInSnapshot(ino, 1)
	return place
}

// remove needs a settle of the inode behind it.
func (t *Table) remove(place uint32) {
	l := t.leases.at(place)
	a, ino := t.places[l.account()], l.inode
	t.removeHolder(place)
	if l.has(bitOwed) {
		delete(a.debts, ino)
	}
	if l.isRanges() {
		t.removeRanges(a, place)
	}
	t.unlink(a, place)
	t.leases.release(place)
	a.held--
	t.held--
	t.countInSnapshot(ino, -1)
}

// Restore gives an exclusive lease that a session held before the table was made. If
// others have a lease on the inode by now, it is recalled instead.
func (t *Table) Restore(id proto.SessionID, ino proto.InodeID) bool {
	a := t.accounts[id]
	if a == nil || t.find(id, ino) != nil {
		return a != nil
	}
	if !ino.InSnapshot() && t.Free(id, ino, None) && !t.contested(id, ino, Exclusive) && t.held < maxRestored && a.held < t.limits.HeldBySession {
		t.insert(a, ino, Exclusive, 0)
		t.assertCompatible(id, ino)
		return true
	}
	t.refuse(a, ino)
	return false
}

// refuse recalls a lease that a session states but cannot have.
func (t *Table) refuse(a *account, ino proto.InodeID) {
	a.debts[ino] = debt{keep: None, since: t.now()}
	t.tell(a, ino)
}

// Spend notes that a session has an inode without a name not open, and will not use its exclusive
// lease again. Until the next grant, Ask passes over that lease. Claims still recall it.
func (t *Table) Spend(id proto.SessionID, ino proto.InodeID) {
	if t.Holds(id, ino) == Exclusive {
		t.find(id, ino).who |= bitSpent
	}
}

// Forget drops the leases on an inode that is no more.
func (t *Table) Forget(ino proto.InodeID) {
	for place := t.byInode[ino].first; place != 0; place = t.byInode[ino].first {
		t.remove(place)
	}
	t.settle(ino)
}
