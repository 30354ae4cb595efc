package leases

import (
	"slices"

	"github.com/distrifs/distrifs/internal/invariant"
	"github.com/distrifs/distrifs/proto"
)

// assertCompatible checks a session's lease against the other leases on its inode. It follows
// whatever may have given the session more than it had.
func (t *Table) assertCompatible(id proto.SessionID, ino proto.InodeID) {
	if !invariant.Enabled() {
		return
	}
	own := t.find(id, ino)
	if own == nil {
		return
	}
	for place := t.byInode[ino].first; place != 0; place = t.leases.at(place).next {
		other := t.leases.at(place)
		switch holder := t.places[other.account()].id; {
		case other == own:
		case holder == id:
			invariant.Fail("session %v has two leases on inode %v", id, ino)
		case own.isRanges() && other.isRanges():
			if slices.ContainsFunc(t.ranges[t.placeOf(own)].bytes, t.ranges[place].bytes.Overlaps) {
				invariant.Fail("sessions %v and %v have overlapping range leases on inode %v", id, holder, ino)
			}
		case own.mode() == Exclusive || other.mode() == Exclusive:
			invariant.Fail("sessions %v and %v have conflicting leases on inode %v", id, holder, ino)
		}
	}
}
