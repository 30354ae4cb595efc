package locks

import (
	"slices"
	"time"

	"github.com/distrifs/distrifs/internal/ranges"
	"github.com/distrifs/distrifs/proto"
)

// fileKey is one space of one file.
type fileKey struct {
	inode proto.InodeID
	space Space
}

func (l Lock) file() fileKey { return fileKey{l.Inode, l.Space} }

// file is what is held and wanted in one space of one file.
type file struct {
	key      fileKey
	holdings map[Owner]*holding // none is empty
	index    ranges.Index[Mode, *holding]
	sessions []sessionCount // of the holdings
	queue    []*waiter      // in order of arrival

	// With these, a call need not visit the waiters of a convoy.
	wanted   ranges.Range  // includes the ranges of all waiters
	waiting  map[Owner]int // waiters, by owner
	examined int           // no waiter from this place in the queue on is marked as held

	abandoned proto.SessionID // the last one that ended with an exclusive lock
}

type sessionCount struct {
	id       proto.SessionID
	holdings int
}

// holding is what one owner holds of a file.
type holding struct {
	owner         Owner
	number        uint64 // in the index; from 1
	ranges        ranges.Map[Mode]
	process, user uint32 // that locked last
	since         time.Time
}

func (h *holding) lock(key fileKey, e ranges.Entry[Mode]) Lock {
	return Lock{key.inode, key.space, h.owner, e.Value, e.Range, h.process, h.user}
}

// waiter is a request in a queue.
type waiter struct {
	lock Lock
	// Why it had to wait when it was last examined, which spares most searches.
	held   bool    // a lock conflicted, and nothing in its range was released since
	gone   bool    // it has left the queue
	behind *waiter // an earlier one that conflicts; may be nil

	ticket uint64
	since  time.Time
}

// countSession notes that a session has one holding more, or with -1 one less.
func (f *file) countSession(id proto.SessionID, n int) {
	i := slices.IndexFunc(f.sessions, func(s sessionCount) bool { return s.id == id })
	if i < 0 {
		f.sessions = append(f.sessions, sessionCount{id, n})
	} else if f.sessions[i].holdings += n; f.sessions[i].holdings == 0 {
		f.sessions = slices.Delete(f.sessions, i, i+1)
	}
}

// conflict returns the first held range that conflicts with a lock.
func (f *file) conflict(l Lock) (other Lock, ok bool) {
	var number uint64
	if own := f.holdings[l.Owner]; own != nil {
		number = own.number
	}
	e, h, ok := f.index.Conflict(number, l.Range, l.Mode)
	if !ok {
		return Lock{}, false
	}
	return h.lock(f.key, e), true
}

// held tells whether a lock conflicts with one that is held.
func (f *file) held(l Lock) bool {
	_, held := f.conflict(l)
	return held
}

// conflicts reports whether the holding would keep another owner from having a range in a mode.
func (h *holding) conflicts(r ranges.Range, mode Mode) bool {
	for e := range h.ranges.Over(r) {
		if e.Value.conflicts(mode) {
			return true
		}
	}
	return false
}

func (l *Lock) conflicts(other *Lock) bool {
	return l.Range.Overlaps(other.Range) && l.Mode.conflicts(other.Mode) && l.Owner != other.Owner
}

// firstConflict returns the first waiter that wants what conflicts with a lock, or nil.
func firstConflict(l *Lock, waiters []*waiter) *waiter {
	for _, w := range waiters {
		if l.conflicts(&w.lock) {
			return w
		}
	}
	return nil
}
