package locks

import (
	"slices"

	"github.com/distrifs/distrifs/internal/ranges"
	"github.com/distrifs/distrifs/proto"
)

// blocked tells whether a new request has to wait.
func (t *Table) blocked(f *file, l Lock) bool {
	return f.held(l) || !t.holds(l) && firstConflict(&l, f.queue) != nil
}

// enter puts a lock at the end of the queue. Kinds: OK, Deadlock, NoLocks.
func (t *Table) enter(f *file, l Lock, ticket uint64) proto.Kind {
	a := t.account(l.Owner.Session)
	if !t.waits.Allows(l.User, 1, t.limits.Waits) || !a.waiting.Allows(l.User, 1, t.limits.WaitsOfSession) {
		return proto.NoLocks
	}
	if l.Space == Record && t.circle(l) {
		return proto.Deadlock
	}
	w := &waiter{lock: l, ticket: ticket, since: t.now}
	if len(f.queue) == 0 {
		f.wanted, f.waiting = l.Range, map[Owner]int{}
	}
	f.wanted = ranges.Range{Start: min(f.wanted.Start, l.Range.Start), End: max(f.wanted.End, l.Range.End)}
	f.queue = append(f.queue, w)
	count(f.waiting, l.Owner, 1)
	a.waiters[ticket] = w
	if l.Space == Record {
		a.waits[l.Owner.ID] = append(a.waits[l.Owner.ID], w)
	}
	t.waits.Add(l.User, 1)
	a.waiting.Add(l.User, 1)
	return proto.OK
}

// dropGone takes the waiters that were unbooked out of the queue.
func (f *file) dropGone() {
	f.queue = slices.DeleteFunc(f.queue, func(w *waiter) bool { return w.gone })
}

// unbook takes a waiter out of its session's account.
func (t *Table) unbook(w *waiter) {
	owner := w.lock.Owner
	a := t.accounts[owner.Session]
	delete(a.waiters, w.ticket)
	count(t.files[w.lock.file()].waiting, owner, -1)
	if w.lock.Space == Record {
		i := slices.Index(a.waits[owner.ID], w)
		if a.waits[owner.ID] = slices.Delete(a.waits[owner.ID], i, i+1); len(a.waits[owner.ID]) == 0 {
			delete(a.waits, owner.ID)
		}
	}
	t.waits.Add(w.lock.User, -1)
	a.waiting.Add(w.lock.User, -1)
	w.gone, w.behind = true, nil
}

// freed precedes deal if locks in a range may have been released or downgraded.
func (f *file) freed(r ranges.Range) {
	marked := f.queue[:min(f.examined, len(f.queue))]
	f.examined = 0
	for i, w := range marked {
		if w.held = w.held && !w.lock.Range.Overlaps(r); w.held {
			f.examined = i + 1
		}
	}
}

// deal gives the waiters of a file what they can have. What one is given may free
// what another waits for, when a process trades an exclusive lock for a shared one:
// so until nothing changes.
func (t *Table) deal(f *file) {
	for len(f.queue) > 0 && !t.isFrozen(f.key.inode) && t.dealOnce(f) {
	}
}

func (t *Table) dealOnce(f *file) (changed bool) {
	queue := f.queue
	left, visited := queue[:0], 0
	var blocker Lock // the last one found, which in a convoy blocks all
	for _, w := range queue {
		if !w.held {
			if w.held = blocker.Mode != 0 && blocker.conflicts(&w.lock); !w.held {
				if blocker, w.held = f.conflict(w.lock); w.held && f.blocksAll(&blocker) {
					w.held = false // so that the next call ends here too
					break
				}
			}
		}
		visited++
		f.examined = max(f.examined, visited)
		if w.held || t.yields(w, left) {
			left = append(left, w)
			continue
		}
		// One who gets nothing for want of room has his turn all the same, and is told
		// so when he asks again.
		_ = t.give(f, w.lock, t.mayGrow) // f.queue still has all who wait, some of them twice
		t.unbook(w)
		t.turns = append(t.turns, Turn{w.lock.Owner.Session, w.ticket})
		blocker, changed = Lock{}, true // the grant may have downgraded it
	}
	served := visited - len(left)
	copy(queue[served:], left) // next to those that were not visited
	clear(queue[:served])
	f.queue, f.examined = queue[served:], max(f.examined, visited)-served
	return changed
}

// blocksAll reports whether a held lock is known to conflict with every waiter.
func (f *file) blocksAll(held *Lock) bool {
	return held.Mode == Exclusive && held.Range.Start <= f.wanted.Start && held.Range.End >= f.wanted.End && f.waiting[held.Owner] == 0
}

// yields reports whether a waiter must let one of the earlier ones go first.
func (t *Table) yields(w *waiter, earlier []*waiter) bool {
	if t.holds(w.lock) {
		return false
	}
	if w.behind == nil || w.behind.gone {
		w.behind = firstConflict(&w.lock, earlier)
	}
	return w.behind != nil
}

// circle tells whether waiting for l would close a circle of owners, each waiting for
// what the next one holds.
func (t *Table) circle(l Lock) bool {
	if t.accounts[l.Owner.Session].records[l.Owner.ID] == 0 { // nobody waits for its owner
		return false
	}
	seen := map[Owner]bool{}
	for ahead := []Lock{l}; len(ahead) > 0; {
		wanted := ahead[len(ahead)-1]
		ahead = ahead[:len(ahead)-1]
		for owner, h := range t.files[wanted.file()].holdings {
			waits := t.accounts[owner.Session].waits[owner.ID]
			if owner == wanted.Owner || seen[owner] || len(waits) == 0 && owner != l.Owner || !h.conflicts(wanted.Range, wanted.Mode) {
				continue
			}
			if owner == l.Owner {
				return true
			}
			seen[owner] = true
			for _, w := range waits {
				ahead = append(ahead, w.lock)
			}
		}
	}
	return false
}
