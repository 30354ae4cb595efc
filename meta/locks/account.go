package locks

import (
	"github.com/distrifs/distrifs/internal/share"
	"github.com/distrifs/distrifs/proto"
)

// account is what one session has in a table.
type account struct {
	held      share.Usage          // ranges
	waiting   share.Usage          // waiters
	holdings  map[holdingKey]bool  // where it holds something
	processes map[uint32]int       // holdings, by pid
	records   map[uint64]int       // holdings in the space Record, by owner
	waiters   map[uint64]*waiter   // by ticket
	waits     map[uint64][]*waiter // in the space Record, by owner
}

// holdingKey is one owner of a session in one file.
type holdingKey struct {
	file  fileKey
	owner uint64
}

// account finds or makes the account of a session.
func (t *Table) account(id proto.SessionID) *account {
	a := t.accounts[id]
	if a == nil {
		a = &account{
			holdings: map[holdingKey]bool{}, processes: map[uint32]int{}, records: map[uint64]int{},
			waiters: map[uint64]*waiter{}, waits: map[uint64][]*waiter{},
		}
		t.accounts[id] = a
	}
	return a
}

// holds tells whether the process that wants a lock holds any lock anywhere.
func (t *Table) holds(l Lock) bool {
	a := t.accounts[l.Owner.Session]
	return a != nil && a.processes[l.Process] > 0
}

// book adds a holding to the accounts, or with sign -1 removes it. An empty one counts for nothing.
func (t *Table) book(f *file, h *holding, sign int) {
	if h.ranges.Len() == 0 {
		return
	}
	a := t.account(h.owner.Session)
	t.held.Add(h.user, sign*h.ranges.Len())
	a.held.Add(h.user, sign*h.ranges.Len())
	count(a.processes, h.process, sign)
	if f.key.space == Record {
		count(a.records, h.owner.ID, sign)
	}
}

func count[K comparable](counts map[K]int, key K, n int) {
	if counts[key] += n; counts[key] == 0 {
		delete(counts, key)
	}
}

// mayGrow reports whether a user may hold more ranges.
func (t *Table) mayGrow(id proto.SessionID, user uint32, more int) bool {
	return more <= 0 || t.held.Allows(user, more, t.limits.Held) && t.account(id).held.Allows(user, more, t.limits.HeldBySession)
}

// mayClaim is mayGrow for ranges that a program holds already, and must not lose for a share.
func (t *Table) mayClaim(id proto.SessionID, _ uint32, more int) bool {
	within := func(held *share.Usage, limit int) bool { return held.Total()+more <= limit+limit/8 }
	return more <= 0 || within(&t.held, t.limits.Held) && within(&t.account(id).held, t.limits.HeldBySession)
}

// Files lists the files on which a session holds or awaits a lock. One may appear more than once.
func (t *Table) Files(id proto.SessionID) (list []proto.InodeID) {
	a := t.accounts[id]
	if a == nil {
		return nil
	}
	for where := range a.holdings {
		list = append(list, where.file.inode)
	}
	for _, w := range a.waiters {
		list = append(list, w.lock.Inode)
	}
	return list
}
