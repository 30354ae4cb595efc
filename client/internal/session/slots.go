package session

import (
	"context"
	"sync"

	"github.com/distrifs/distrifs/client/internal/wire"
)

const (
	maxSlots = 1024
	// One slot in commitShare is reserved for commits. Other mutations may be waiting for a recall
	// that needs a commit, and would deadlock if they held every slot.
	commitShare = 8
	// One user leaves one of the other slots in othersShare to the rest, however long its calls take.
	othersShare = 4
)

// slot is the right to have one mutation in flight.
type slot struct {
	index    uint32
	sequence uint64 // of its latest mutation
	pool     chan *slot
	user     *slotUser // nil for a commit
}

func (s *slot) release() {
	user := s.user
	if s.pool <- s; user != nil {
		user.leave()
	}
}

// slotTable holds the free slots of a session.
type slotTable struct {
	general, commits chan *slot
	users            *slotUsers
}

// slotUsers has the users who hold or await slots. Its mutex is a leaf.
type slotUsers struct {
	limit int // of the calls that one user may have admitted

	mu    sync.Mutex
	byUID map[uint32]*slotUser
}

type slotUser struct {
	table    *slotUsers
	uid      uint32
	calls    int           // admitted or waiting for that; guarded by table.mu
	admitted chan struct{} // a semaphore
}

// newSlotTable returns n slots whose sequence numbers continue after the given one.
func newSlotTable(n uint32, sequence uint64) slotTable {
	n = min(max(n, 1), maxSlots)
	t := slotTable{general: make(chan *slot, n), commits: make(chan *slot, n)}
	for i := range n {
		pool := t.general
		if i < n/commitShare {
			pool = t.commits
		}
		pool <- &slot{index: i, sequence: sequence, pool: pool}
	}
	t.users = &slotUsers{limit: len(t.general) - len(t.general)/othersShare, byUID: map[uint32]*slotUser{}}
	return t
}

// admit waits until a user may compete for one more slot. It returns nil if ctx or the session ends.
func (t *slotUsers) admit(ctx context.Context, uid uint32, gone <-chan struct{}) *slotUser {
	t.mu.Lock()
	u := t.byUID[uid]
	if u == nil {
		u = &slotUser{table: t, uid: uid, admitted: make(chan struct{}, t.limit)}
		t.byUID[uid] = u
	}
	u.calls++
	t.mu.Unlock()
	select {
	case u.admitted <- struct{}{}: // Done is expensive
		return u
	default:
	}
	select {
	case u.admitted <- struct{}{}:
		return u
	case <-gone:
	case <-ctx.Done():
	}
	u.forget()
	return nil
}

// leave ends an admission.
func (u *slotUser) leave() {
	<-u.admitted
	u.forget()
}

func (u *slotUser) forget() {
	t := u.table
	t.mu.Lock()
	defer t.mu.Unlock()
	if u.calls--; u.calls == 0 && len(t.byUID) > 1 { // a sole user allocates nothing for its next call
		delete(t.byUID, u.uid)
	}
}

// take waits for a free slot. It returns nil if ctx or the session ends.
func (t slotTable) take(ctx context.Context, uid uint32, commit bool, gone <-chan struct{}) (sl *slot) {
	var user *slotUser
	var reserved chan *slot
	if commit {
		reserved = t.commits
	} else if user = t.users.admit(ctx, uid, gone); user == nil {
		return nil
	}
	if ctx.Err() == nil { // Done is expensive, and a slot is usually free
		select {
		case sl = <-t.general:
		default:
		}
	}
	if sl == nil {
		select {
		case sl = <-t.general:
		case sl = <-reserved:
		case <-gone:
		case <-ctx.Done():
		}
	}
	if sl != nil {
		sl.user = user
	} else if user != nil {
		user.leave()
	}
	return sl
}

// takeSlot waits for a session and a free slot, and advances the slot's sequence number.
func (m *Manager) takeSlot(ctx context.Context, uid uint32, commit bool) (*Session, *slot, error) {
	for {
		s, err := m.Await(ctx, false)
		if err != nil {
			return nil, nil, err
		}
		if sl := s.slots.take(ctx, uid, commit, s.gone); sl != nil {
			sl.sequence++
			return s, sl, nil
		}
		if ctx.Err() != nil {
			return nil, nil, wire.Interrupted(ctx, "wait for a slot")
		}
	}
}
