package locks

import (
	"time"

	"github.com/distrifs/distrifs/internal/ranges"
	"github.com/distrifs/distrifs/internal/share"
	"github.com/distrifs/distrifs/proto"
)

// Table holds the locks on all files. It is frozen until Thaw.
type Table struct {
	limits   Limits
	frozen   bool
	only     func(proto.InodeID) bool // the files that are frozen; nil: all
	files    map[fileKey]*file
	accounts map[proto.SessionID]*account
	held     share.Usage // ranges
	waits    share.Usage // waiters
	numbered uint64      // holdings so far
	turns    []Turn
	now      time.Time // see SetTime
}

// New makes an empty table, frozen.
func New(limits Limits) *Table {
	return &Table{limits: limits, frozen: true, files: map[fileKey]*file{}, accounts: map[proto.SessionID]*account{}}
}

// Thaw is called when all that was held before the table was made has been claimed.
func (t *Table) Thaw() {
	if !t.frozen {
		return
	}
	t.frozen = false
	for _, f := range t.files {
		t.deal(f)
	}
}

// ThawExcept is Thaw for the files for which frozen is false. The table keeps calling frozen, which
// must not become true again for a file; call ThawExcept again when it has become false for some.
func (t *Table) ThawExcept(frozen func(proto.InodeID) bool) {
	if !t.frozen {
		return
	}
	t.only = frozen
	if t.waits.Total() == 0 {
		return
	}
	for id := range t.accounts {
		t.Claimed(id)
	}
}

func (t *Table) isFrozen(ino proto.InodeID) bool { return t.frozen && (t.only == nil || t.only(ino)) }

// Claim gives a lock that was held already, where the table did not know of it: before it was
// made, or by a session that kept the locks of a file itself. There may be an eighth more of
// them than of others. Kinds: OK; Conflict if another owner holds it, NoLocks.
func (t *Table) Claim(l Lock) proto.Kind {
	f := t.file(l.file())
	defer t.tidy(f)
	if f.held(l) {
		return proto.Conflict
	}
	return t.give(f, l, t.mayClaim)
}

// Claimed is called when a session that had waiters has claimed locks: a process that
// turns out to hold some may overtake those that it waits behind.
func (t *Table) Claimed(id proto.SessionID) {
	a := t.accounts[id]
	if a == nil {
		return
	}
	touched := map[*file]bool{}
	for _, w := range a.waiters {
		touched[t.files[w.lock.file()]] = true
	}
	for f := range touched {
		t.deal(f)
	}
}

// Knows tells whether the table has, or may have, anything of a file: what is held or
// wanted. A frozen one may.
func (t *Table) Knows(ino proto.InodeID) bool {
	return t.isFrozen(ino) || t.files[fileKey{ino, Record}] != nil || t.files[fileKey{ino, Flock}] != nil
}

// Set gives a lock, or with wait puts it into the queue under a ticket (queued is
// true): the session has its turn later. Asking again under a ticket that waits
// keeps its place; asking without wait ends the wait.
//
// As flock(2) has it, a lock of the space Flock that changes its mode is lost if
// that cannot be done at once.
//
// Kinds: OK; Conflict, only without wait; Deadlock, only with it; NoLocks; Unavailable
// while the table is frozen, only without wait.
func (t *Table) Set(l Lock, wait bool, ticket uint64) (queued bool, kind proto.Kind) {
	f := t.file(l.file())
	defer t.tidy(f)
	if w := t.account(l.Owner.Session).waiters[ticket]; w != nil {
		if w.lock != l {
			return false, proto.Invalid
		}
		if wait {
			return true, proto.OK
		}
		t.unbook(w)
		f.dropGone()
		t.deal(f)
	}
	has, frozen := t.Holds(l), t.isFrozen(l.Inode)
	switch {
	case frozen && !has && !wait:
		return false, proto.Unavailable
	case has || !frozen && !t.blocked(f, l):
		kind = t.give(f, l, t.mayGrow)
		t.deal(f)
		return false, kind
	}
	if h := f.holdings[l.Owner]; l.Space == Flock && !frozen && h != nil {
		t.drop(f, h)
		f.freed(ranges.All)
		t.deal(f)
	}
	if !wait {
		return false, proto.Conflict
	}
	kind = t.enter(f, l, ticket)
	return kind == proto.OK, kind
}

// Unlock takes whatever an owner holds off a range; the mode of l means nothing. Kinds:
// OK; NoLocks if what is left would be too many ranges.
func (t *Table) Unlock(l Lock) proto.Kind {
	f := t.file(l.file())
	defer t.tidy(f)
	h := f.holdings[l.Owner]
	if h == nil {
		return proto.OK
	}
	left := *h
	left.ranges = h.ranges.Without(l.Range)
	if !t.mayGrow(l.Owner.Session, h.user, left.ranges.Len()-h.ranges.Len()) {
		return proto.NoLocks
	}
	t.put(f, h, left, l.Range)
	f.freed(l.Range)
	t.deal(f)
	return proto.OK
}

// Test finds a lock that conflicts with l: the one that starts first. With no mode it finds what l's
// owner holds of the range.
func (t *Table) Test(l Lock) (other Lock, conflict bool) {
	f := t.files[l.file()]
	if f == nil {
		return Lock{}, false
	}
	if l.Mode != 0 {
		return f.conflict(l)
	}
	if h := f.holdings[l.Owner]; h != nil {
		if e, ok := h.ranges.First(l.Range); ok {
			return h.lock(f.key, e), true
		}
	}
	return Lock{}, false
}

// Holds tells whether the owner holds the whole range, at least in that mode.
func (t *Table) Holds(l Lock) bool {
	f := t.files[l.file()]
	if f == nil || f.holdings[l.Owner] == nil {
		return false
	}
	return f.holdings[l.Owner].ranges.Covers(l.Range, func(m Mode) bool { return m >= l.Mode })
}

// EndSession forgets what a session holds and waits for.
func (t *Table) EndSession(id proto.SessionID) {
	for where := range t.account(id).holdings {
		if f := t.files[where.file]; f.holdings[Owner{id, where.owner}].conflicts(ranges.All, Shared) {
			f.abandoned = id
		}
	}
	t.dealAll(t.forget(id))
}

// Replace forgets what some sessions hold and wait for, and claims the locks of their successor
// before any waiter has a turn. If one of those cannot be claimed, none is.
func (t *Table) Replace(old []proto.SessionID, claims []Lock) (ok bool) {
	var touched []fileKey
	for _, id := range old {
		touched = append(touched, t.forget(id)...)
	}
	ok = true
	for _, l := range claims {
		if ok = t.Claim(l) == proto.OK; !ok {
			touched = append(touched, t.forget(l.Owner.Session)...)
			break
		}
	}
	t.dealAll(touched)
	return ok
}

// forget removes a session's locks and waiters, and returns the files that need dealAll.
func (t *Table) forget(id proto.SessionID) (touched []fileKey) {
	a := t.account(id)
	files := map[*file]bool{}
	for _, w := range a.waiters {
		t.unbook(w)
		files[t.files[w.lock.file()]] = true
	}
	for where := range a.holdings {
		f := t.files[where.file]
		t.drop(f, f.holdings[Owner{id, where.owner}])
		files[f] = true
	}
	for f := range files {
		f.dropGone()
		f.freed(ranges.All)
		touched = append(touched, f.key)
	}
	delete(t.accounts, id)
	return touched
}

func (t *Table) dealAll(keys []fileKey) {
	dealt := map[fileKey]bool{}
	for _, key := range keys {
		if f := t.files[key]; f != nil && !dealt[key] {
			dealt[key] = true
			t.deal(f)
			t.tidy(f)
		}
	}
}

// Peers lists the sessions that hold Record locks on a file.
// abandoned is the last that ended with an exclusive one, since the file was last without locks.
func (t *Table) Peers(ino proto.InodeID) (holders []proto.SessionID, abandoned proto.SessionID) {
	f := t.files[fileKey{ino, Record}]
	if f == nil {
		return nil, 0
	}
	for _, s := range f.sessions {
		holders = append(holders, s.id)
	}
	return holders, f.abandoned
}

// TakeTurns gives the turns since the last call.
func (t *Table) TakeTurns() []Turn {
	turns := t.turns
	t.turns = nil
	return turns
}

// Len is how many ranges are held, and how many requests wait.
func (t *Table) Len() (held, waiting int) { return t.held.Total(), t.waits.Total() }

// file finds or makes the state of a file; tidy lets it go.
func (t *Table) file(key fileKey) *file {
	f := t.files[key]
	if f == nil {
		f = &file{key: key, holdings: map[Owner]*holding{}}
		t.files[key] = f
	}
	return f
}

// tidy forgets a file nobody wants anything of.
func (t *Table) tidy(f *file) {
	if len(f.holdings) == 0 && len(f.queue) == 0 {
		delete(t.files, f.key)
	}
}

// put changes a holding, whose ranges differ only within changed. Before or after, it may be empty.
func (t *Table) put(f *file, h *holding, after holding, changed ranges.Range) {
	a, where := t.account(h.owner.Session), holdingKey{f.key, h.owner.ID}
	switch {
	case h.ranges.Len() == 0:
		f.holdings[h.owner], a.holdings[where] = h, true
		f.countSession(h.owner.Session, 1)
	case after.ranges.Len() == 0:
		delete(f.holdings, h.owner)
		delete(a.holdings, where)
		f.countSession(h.owner.Session, -1)
	}
	f.index.Update(h.number, h, h.ranges, after.ranges, changed)
	t.book(f, h, -1)
	*h = after
	t.book(f, h, 1)
}

// drop releases all of a holding.
func (t *Table) drop(f *file, h *holding) { t.put(f, h, holding{}, ranges.All) }

// give makes the owner hold a lock that conflicts with none.
func (t *Table) give(f *file, l Lock, fits func(id proto.SessionID, user uint32, more int) bool) proto.Kind {
	f.assertFree(l)
	h := f.holdings[l.Owner]
	if h == nil {
		t.numbered++
		h = &holding{owner: l.Owner, number: t.numbered, since: t.now}
	}
	after := *h
	if after.ranges, after.process, after.user = h.ranges.With(l.Range, l.Mode), l.Process, l.User; h.process != l.Process {
		after.since = t.now
	}
	if !fits(l.Owner.Session, l.User, after.ranges.Len()-h.ranges.Len()) {
		return proto.NoLocks
	}
	if l.Mode == Shared && h.conflicts(l.Range, Shared) {
		f.freed(l.Range)
	}
	t.put(f, h, after, l.Range)
	return proto.OK
}
