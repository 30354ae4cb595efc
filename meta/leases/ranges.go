package leases

import (
	"slices"

	"github.com/distrifs/distrifs/internal/byterange"
	"github.com/distrifs/distrifs/proto"
)

// Bounds on the ranges in leases. Those of a session must fit in its Hello.
const (
	maxLeaseRanges   = 1 << 12
	maxSessionRanges = 1 << 16
	maxTableRanges   = 1 << 22
	maxExtraRanges   = byterange.MaxStripes // in one grant
)

// rangeLease is the rest of a lease for which isRanges holds.
type rangeLease struct {
	bytes byterange.Set
	// final keeps it from growing. Another holder may have died, and its late writes are fenced only
	// for a session that locates the chunks again, as it does after a recall.
	final bool
}

func (l *lease) isRanges() bool { return l.has(bitPartial) && l.mode() == Exclusive }

// conflictsWithRanges is conflicts for a range lease and an item with the scope Ranges.
func (t *Table) conflictsWithRanges(it *item, place uint32, own bool) bool {
	switch r := t.ranges[place]; {
	case it.claim.gap && !t.zeroTail[it.inode]:
		return true
	case own:
		return r.final || len(r.bytes)+maxExtraRanges >= maxLeaseRanges
	default:
		return r.bytes.Overlaps(it.claim.bytes)
	}
}

// HoldsRanges reports whether a session has a range lease on a file, recalled or not.
func (t *Table) HoldsRanges(id proto.SessionID, ino proto.InodeID) bool {
	return t.placeOfRanges(id, ino) != 0
}

// placeOfRanges returns 0 if the session has no range lease on the file.
func (t *Table) placeOfRanges(id proto.SessionID, ino proto.InodeID) uint32 {
	if l := t.find(id, ino); l != nil && l.isRanges() {
		return t.placeOf(l)
	}
	return 0
}

// ZeroTail reports whether a file has range leases, and nothing was stored beyond its end when the
// first of them was granted.
func (t *Table) ZeroTail(ino proto.InodeID) bool { return t.zeroTail[ino] }

// AddRange makes an empty claim one for a range lease. With gap, it recalls all leases unless
// ZeroTail holds, so that the caller can examine the file.
func (t *Table) AddRange(c *Claim, ino proto.InodeID, bytes byterange.Range, gap bool) {
	c.AddScoped(ino, Own, Ranges)
	c.bytes, c.gap = bytes, gap
}

// Outdated reports whether a lease has come to conflict with a claim from AddRange since that was
// granted. It must then be made again.
func (t *Table) Outdated(c *Claim) bool {
	it := &c.items[0]
	for place := t.byInode[it.inode].first; place != 0; place = t.leases.at(place).next {
		if t.conflicts(it, place, t.places[t.leases.at(place).account()].id == c.Session) {
			return true
		}
	}
	return false
}

// AcquireRanges turns a granted claim from AddRange into a lease, or adds to the session's. It returns
// all of needed, which includes the claimed bytes, and those of extra that are free. zeroTail makes
// ZeroTail hold. It returns nil if the session has too many leases, or if one of its other requests
// has come in between.
func (t *Table) AcquireRanges(c *Claim, needed byterange.Range, extra byterange.Set, zeroTail bool) byterange.Set {
	a, ino := t.accounts[c.Session], c.items[0].inode
	if a == nil || t.paused > 0 {
		return nil
	}
	for it := t.points[ino].first; it != nil; it = it.next {
		if it.clear && it.want == Write && it.scope != Data { // it may be setting a set-ID bit
			return nil
		}
	}
	own := t.placeOfRanges(a.id, ino)
	if _, owed := a.debts[ino]; owed || own == 0 && !t.room(a, t.claimedLimits()) {
		return nil
	}
	if t.taken(ino, byterange.Set{needed}, own) {
		t.AskOthers(a.id, ino, None) // so that a retry succeeds
		return nil
	}
	if !t.roomForRanges(a) {
		extra = nil
	}
	for place := t.byInode[ino].first; place != 0 && len(extra) > 0; place = t.leases.at(place).next {
		if place != own {
			extra = extra.Minus(t.ranges[place].bytes)
		}
	}
	if len(extra) > maxExtraRanges {
		extra = extra.Without(byterange.Range{End: needed.Start})
		extra = extra[:min(len(extra), maxExtraRanges)]
	}
	granted := extra.Union(byterange.Set{needed})
	if own == 0 {
		own = t.insertRanges(a, ino)
	}
	t.addRanges(a, own, granted, zeroTail)
	t.settle(ino) // the session's requests with the scope Data stop waiting
	return granted
}

// roomForRanges reports whether a session may have more ranges than it needs, and asks for some back
// if not. Clients keep range leases until they are recalled.
func (t *Table) roomForRanges(a *account) bool {
	all := t.rangeCount >= maxTableRanges
	if !all && a.rangeCount < maxSessionRanges {
		return true
	}
	for place, r := range t.ranges {
		l := t.leases.at(place)
		if holder := t.places[l.account()]; len(r.bytes) > 1 && (all || holder == a) {
			t.charge(holder, l, None)
		}
	}
	return false
}

// taken reports whether a lease, other than the one at a place, covers any of a file's bytes.
func (t *Table) taken(ino proto.InodeID, bytes byterange.Set, except uint32) bool {
	for place := t.byInode[ino].first; place != 0; place = t.leases.at(place).next {
		if place != except && (!t.leases.at(place).isRanges() || slices.ContainsFunc(bytes, t.ranges[place].bytes.Overlaps)) {
			return true
		}
	}
	return false
}

func (t *Table) insertRanges(a *account, ino proto.InodeID) (place uint32) {
	place = t.insert(a, ino, Exclusive, bitPartial)
	t.ranges[place] = &rangeLease{}
	return place
}

func (t *Table) addRanges(a *account, place uint32, bytes byterange.Set, zeroTail bool) {
	r := t.ranges[place]
	before := len(r.bytes)
	r.bytes = r.bytes.Union(bytes)
	a.rangeCount += len(r.bytes) - before
	t.rangeCount += len(r.bytes) - before
	if zeroTail {
		t.zeroTail[t.leases.at(place).inode] = true
	}
	t.assertCompatible(a.id, t.leases.at(place).inode)
}

// removeRanges is part of remove, once the lease has left its inode's list.
func (t *Table) removeRanges(a *account, place uint32) {
	a.rangeCount -= len(t.ranges[place].bytes)
	t.rangeCount -= len(t.ranges[place].bytes)
	delete(t.ranges, place)
	if ino := t.leases.at(place).inode; t.byInode[ino].first == 0 {
		delete(t.zeroTail, ino)
	}
}

// finalizeRanges keeps the range leases on a file from growing.
func (t *Table) finalizeRanges(ino proto.InodeID) {
	for place := t.byInode[ino].first; t.ranges[place] != nil; place = t.leases.at(place).next {
		t.ranges[place].final = true
	}
}

// RestoreRanges is Restore for a range lease.
func (t *Table) RestoreRanges(id proto.SessionID, ino proto.InodeID, bytes byterange.Set, zeroTail bool) bool {
	a := t.accounts[id]
	if a == nil || t.find(id, ino) != nil {
		return a != nil
	}
	// Leases grow beyond the bounds on ranges while their recalls are outstanding, hence the margin.
	full := t.held >= maxRestored || a.held >= t.limits.HeldBySession ||
		len(bytes) > 1 && (t.rangeCount >= 2*maxTableRanges || a.rangeCount >= 2*maxSessionRanges)
	// During the grace period, only the holders of range leases have claims on such a file.
	if full || len(bytes) == 0 || len(bytes) > maxLeaseRanges || t.taken(ino, bytes, 0) {
		t.refuse(a, ino)
		return false
	}
	place := t.insertRanges(a, ino)
	t.addRanges(a, place, bytes, zeroTail)
	t.ranges[place].final = true
	return true
}

// threatened reports whether a claim that waits would recall the range lease at a place.
func (t *Table) threatened(place uint32) bool {
	l := t.leases.at(place)
	for it := t.points[l.inode].first; it != nil; it = it.next {
		if !it.clear && t.conflicts(it, place, it.claim.Session == t.places[l.account()].id) {
			return true
		}
	}
	return false
}
