package session

import (
	"maps"
	"slices"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// All that a term knows of an absent session is its logged footprint. Footprints name inode slots,
// also some that were free, so the term remembers which inodes are too new to be meant.

// maxNewInodes bounds that memory. Further inodes may wait needlessly.
const maxNewInodes = 1 << 20

// absence is a session of an earlier term that has not resumed, and whose end is not logged.
type absence struct {
	footprint footprint.Footprint
	over      chan struct{} // closed when it has resumed, or its end is logged
	awaited   bool          // a request has had to wait for it
}

// endAbsence needs mu.
func (t *Table) endAbsence(s *Session) {
	if a := t.absent[s.ID]; a != nil {
		close(a.over)
		if delete(t.absent, s.ID); len(t.absent) == 0 {
			t.absent, t.newInodes = nil, nil
		}
	}
}

// Applied notes the inodes that a command has created. It runs inside Apply, after a success.
func (t *Table) Applied(c state.Command, r *state.Result) {
	switch {
	case !state.EffectsOf(c).CreatesInodes:
	case len(r.Inodes) > 0:
		t.created(r.Inodes...)
	default:
		t.created(r.Inode)
	}
}

func (t *Table) created(inodes ...proto.InodeID) {
	if t.GraceOver() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.absent) > 0 && len(t.newInodes) < maxNewInodes {
		for _, ino := range inodes {
			t.newInodes[ino] = true
		}
	}
}

// AbsentMayHold reports whether an absent session may hold an inode in that way. Once false, it
// stays false for the term, and the tables have what resumed sessions hold of the inode.
func (t *Table) AbsentMayHold(hold footprint.Hold, ino proto.InodeID) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.absentMayHold(hold, ino)
}

// absentMayHold needs mu.
func (t *Table) absentMayHold(hold footprint.Hold, ino proto.InodeID) bool {
	if t.newInodes[ino] {
		return false
	}
	for _, a := range t.absent {
		if a.footprint.Covers(hold, ino) {
			return true
		}
	}
	return false
}

// AwaitAbsent marks the absent sessions that may hold an inode in that way as awaited. It returns a
// channel that is closed when one of them is no longer absent, or nil if there is none.
func (t *Table) AwaitAbsent(hold footprint.Hold, ino proto.InodeID) (over <-chan struct{}) {
	if !t.AbsentMayHold(hold, ino) {
		return nil
	}
	return t.AwaitAbsentIf(func(f *footprint.Footprint) bool { return f.Covers(hold, ino) })
}

// AwaitAbsentIf is AwaitAbsent for the sessions whose footprints match.
func (t *Table) AwaitAbsentIf(match func(*footprint.Footprint) bool) (over <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, a := range t.absent {
		if match(&a.footprint) {
			a.awaited, over = true, a.over
		}
	}
	return over
}

// AbsenceOf returns the absent session that a channel from AwaitAbsent belongs to, or 0.
func (t *Table) AbsenceOf(over <-chan struct{}) proto.SessionID {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for id, a := range t.absent {
		if a.over == over {
			return id
		}
	}
	return 0
}

// AwaitAll marks every absent session as awaited.
func (t *Table) AwaitAll() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, a := range t.absent {
		a.awaited = true
	}
}

// AwaitSession reports whether a session is absent or ending, and marks an absent one as awaited.
func (t *Table) AwaitSession(id proto.SessionID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	a := t.absent[id]
	if a != nil {
		a.awaited = true
	}
	return a != nil || t.ending[id]
}

// Awaited lists the live absent sessions that have held up a request, in order of id.
func (t *Table) Awaited() (list []*Session) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, id := range slices.Sorted(maps.Keys(t.absent)) {
		if s := t.byID[id]; s != nil && t.absent[id].awaited {
			list = append(list, s)
		}
	}
	return list
}

// IsAbsent reports whether a session is from an earlier term and has not resumed.
func (t *Table) IsAbsent(s *Session) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return s.absent
}

// AbsentWriter returns the footprint of a session that is absent and may have been changing any
// inode, or nil.
func (t *Table) AbsentWriter(s *Session) *footprint.Footprint {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if a := t.absent[s.ID]; a != nil && len(a.footprint[footprint.Written]) > 0 {
		return new(a.footprint)
	}
	return nil
}

// GraceOver reports whether all opens, leases and locks are known, because every session of an
// earlier term has resumed or its end is logged.
func (t *Table) GraceOver() bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return len(t.absent) == 0
}
