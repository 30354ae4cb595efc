package leases

import "github.com/distrifs/distrifs/proto"

func (t *Table) countInSnapshot(ino proto.InodeID, change int) {
	if id := ino.Snapshot(); id != 0 {
		if t.inSnapshot[id] += change; t.inSnapshot[id] == 0 {
			delete(t.inSnapshot, id)
		}
	}
}

// HeldIn reports whether any lease is on an inode of a snapshot.
func (t *Table) HeldIn(id proto.SnapshotID) bool { return t.inSnapshot[id] > 0 }

// RecallSnapshot recalls the leases in a snapshot from one page of the table, and reports whether
// there are further pages. The first is 0.
func (t *Table) RecallSnapshot(id proto.SnapshotID, page int) (more bool) {
	if !t.HeldIn(id) || page >= len(t.leases.pages) {
		return false
	}
	for i := range t.leases.pages[page] {
		if l := &t.leases.pages[page][i]; l.inode.Snapshot() == id {
			t.charge(t.places[l.account()], l, None)
		}
	}
	return true
}
