package session

import "github.com/distrifs/distrifs/proto"

// Writers reports whether any session has a file open for writing, and whether one of those writes
// without leases.
func (t *Table) Writers(ino proto.InodeID) (open, unleased bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if t.opens[ino] == 0 {
		return false, false
	}
	for _, s := range t.byID {
		if s.opens[ino].writable {
			open, unleased = true, unleased || !s.UsesLeases()
		}
	}
	return open, unleased
}

// AnyEnding reports whether a session has lost its opens, and may not have its tombstone yet.
func (t *Table) AnyEnding() bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return len(t.ending) > 0
}
