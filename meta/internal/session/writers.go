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

// MarkKeepable follows an open for writing that its client may keep after the close.
func (t *Table) MarkKeepable(s *Session, ino proto.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if o, known := s.opens[ino]; known {
		o.keepable = true
		s.opens[ino] = o
	}
}

// TakeKeepable reports whether a writer of a file may be a kept open, which its client has closed
// and releases when its exclusive lease is recalled. The caller must recall that lease. Only a further
// open can be kept after that, so a real writer is disturbed once.
func (t *Table) TakeKeepable(ino proto.InodeID) (found bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.opens[ino] == 0 {
		return false
	}
	for _, s := range t.byID {
		if o := s.opens[ino]; o.keepable && t.opens[ino] == s.opensOf(ino) { // another's open has ended it
			o.keepable, found = false, true
			s.opens[ino] = o
		}
	}
	return found
}

// AnyEnding reports whether a session has lost its opens, and may not have its tombstone yet.
func (t *Table) AnyEnding() bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return len(t.ending) > 0
}
