package filelock

import (
	"maps"
	"sync"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/ranges"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// MaxDelegated is how many ranges a client may hold while it decides requests itself. In a
// handover, the master accepts that many beyond the limits of a session.
const MaxDelegated = 1 << 10

// Owner identifies the holder of locks on a file.
type Owner struct {
	ID    uint64
	Flock bool
}

// OwnerOf returns the owner of a lock.
func OwnerOf(l fstypes.Lock) Owner { return Owner{l.Owner, l.Flock} }

func span(l fstypes.Lock) ranges.Range {
	if l.Flock {
		return ranges.All
	}
	return ranges.Range{Start: l.Start, End: l.End}
}

func toWire(ino proto.InodeID, l fstypes.Lock) *pb.Lock {
	return &pb.Lock{
		Inode: uint64(ino), Flock: l.Flock, Owner: l.Owner, Mode: pb.LockMode(l.Mode),
		Start: span(l).Start, End: span(l).End, Process: l.Process,
	}
}

// Held is what one owner has locked in one file.
type Held struct {
	ranges  ranges.Map[fstypes.LockMode]
	process uint32
	since   time.Time // when that process got its first range
	unsure  bool      // a request got no reply, so the master may have more
	// yielded is the most that is left of ranges after requests whose outcome is unknown.
	yielded ranges.Map[fstypes.LockMode]
}

// certain returns the ranges that the master cannot have given to another client.
func (h *Held) certain() ranges.Map[fstypes.LockMode] {
	held := h.ranges
	for _, y := range h.yielded.Over(ranges.All) {
		if y.Value == fstypes.LockNone {
			held = held.Without(y.Range)
			continue
		}
		for _, e := range held.Over(y.Range) {
			held = held.With(ranges.Range{Start: max(e.Start, y.Start), End: min(e.End, y.End)}, y.Value)
		}
	}
	return held
}

// Overlaps reports whether l covers a byte of h. It is for the values returned by Lost.
func (h *Held) Overlaps(l fstypes.Lock) bool { return len(h.ranges.Over(span(l))) > 0 }

// Table holds this client's locks and its waiters.
type Table struct {
	mu      sync.Mutex
	files   map[proto.InodeID]map[Owner]*Held // no inner map is empty
	count   int                               // ranges in files
	lost    map[proto.InodeID]map[Owner]*Held // ended with a session; their files are not fenced yet
	tickets uint64                            // issued so far
	waiters map[uint64]waiter                 // by ticket
	mirror  mirror
}

// waiter is a request in the master's queue.
type waiter struct {
	ino   proto.InodeID
	lock  fstypes.Lock
	since time.Time
	wake  chan struct{}
}

// NewTable returns an empty table.
func NewTable() *Table {
	return &Table{files: map[proto.InodeID]map[Owner]*Held{}, waiters: map[uint64]waiter{}}
}

// Has reports whether an owner may hold a lock on a file.
func (t *Table) Has(ino proto.InodeID, owner Owner) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.files[ino][owner] != nil
}

// HasAny reports whether any owner may hold a lock on a file.
func (t *Table) HasAny(ino proto.InodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.files[ino] != nil
}

// All lists the locks on all files, without what a request in flight gives up. The old master may
// have granted that to another client, whose claim must not lose against this one.
func (t *Table) All() (list []*pb.Lock) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for ino := range t.files {
		list = t.appendLocks(list, ino)
	}
	return list
}

// Of lists the locks on one file.
func (t *Table) Of(ino proto.InodeID) []*pb.Lock {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.appendLocks(nil, ino)
}

func (t *Table) appendLocks(list []*pb.Lock, ino proto.InodeID) []*pb.Lock {
	for owner, h := range t.files[ino] {
		for _, e := range h.certain().Over(ranges.All) {
			l := fstypes.Lock{Owner: owner.ID, Flock: owner.Flock, Mode: e.Value, Start: e.Start, End: e.End, Process: h.process}
			list = append(list, toWire(ino, l))
		}
	}
	return list
}

// CanDelegate reports whether the table has room and knows every lock that this client may hold on
// the file at the master.
func (t *Table) CanDelegate(ino proto.InodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, h := range t.files[ino] {
		if h.unsure {
			return false
		}
	}
	return t.count < MaxDelegated
}

// Decide answers a request for a file whose locks are delegated. done is false if the master must
// be asked, because the table is full or the request has to wait: the queues are the master's.
func (t *Table) Decide(ino proto.InodeID, l fstypes.Lock, wait bool) (done bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.count >= MaxDelegated {
		return false, nil
	}
	if _, conflict := t.find(ino, l); conflict && l.Mode != fstypes.LockNone {
		if wait {
			return false, nil
		}
		err = wire.InodeName(ino).E(proto.Conflict, "lock", "")
	}
	t.apply(ino, l, false, err)
	return true, err
}

// Test returns the first lock that conflicts with l. For LockNone it returns the first that l's
// owner holds in that range.
func (t *Table) Test(ino proto.InodeID, l fstypes.Lock) (other fstypes.Lock, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.find(ino, l)
}

func (t *Table) find(ino proto.InodeID, l fstypes.Lock) (other fstypes.Lock, ok bool) {
	for owner, h := range t.files[ino] {
		if owner.Flock != l.Flock || (owner == OwnerOf(l)) != (l.Mode == fstypes.LockNone) {
			continue
		}
		for _, e := range h.ranges.Over(span(l)) {
			if l.Mode == fstypes.LockShared && e.Value == fstypes.LockShared {
				continue
			}
			if !ok || e.Start < other.Start {
				other, ok = fstypes.Lock{Owner: owner.ID, Flock: owner.Flock, Mode: e.Value, Start: e.Start, End: e.End, Process: h.process}, true
			}
			break
		}
	}
	return other, ok
}

// Note records a lock that the master has set or released without the Manager.
func (t *Table) Note(ino proto.InodeID, l fstypes.Lock) { t.record(ino, l, false, nil) }

// begin precedes a request to the master. It returns what the owner holds, for undo.
func (t *Table) begin(ino proto.InodeID, l fstypes.Lock) Held {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.files[ino][OwnerOf(l)]
	if h == nil {
		return Held{}
	}
	isExclusive := func(mode fstypes.LockMode) bool { return mode == fstypes.LockExclusive }
	if l.Mode != fstypes.LockExclusive {
		h.yielded = h.yielded.With(span(l), l.Mode)
	} else if l.Flock && !h.ranges.Covers(ranges.All, isExclusive) { // flock(2) converts in two steps
		h.yielded = h.yielded.With(span(l), fstypes.LockNone)
	}
	t.mirror.update(ino, OwnerOf(l), h)
	return *h
}

// undo takes back a granted request that a new master may not know of, and may refuse.
func (t *Table) undo(ino proto.InodeID, l fstypes.Lock, before Held) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if h := t.files[ino][OwnerOf(l)]; h != nil && l.Mode != fstypes.LockNone {
		t.count += before.ranges.Len() - h.ranges.Len()
		*h = before
		h.unsure = true
		t.mirror.update(ino, OwnerOf(l), h)
	}
}

// record applies the outcome of a request to the master.
func (t *Table) record(ino proto.InodeID, l fstypes.Lock, queued bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if h := t.files[ino][OwnerOf(l)]; h != nil && !wire.Transient(err) {
		h.yielded = h.yielded.Without(span(l))
	}
	t.apply(ino, l, queued, err)
}

func (t *Table) apply(ino proto.InodeID, l fstypes.Lock, queued bool, err error) {
	owners := t.files[ino]
	if owners == nil {
		owners = map[Owner]*Held{}
		t.files[ino] = owners
	}
	h := owners[OwnerOf(l)]
	if h == nil {
		h = &Held{}
		owners[OwnerOf(l)] = h
	}
	before := h.ranges.Len()
	switch {
	case err == nil && !queued && l.Mode != fstypes.LockNone:
		if before == 0 || h.process != l.Process {
			h.since = time.Now()
		}
		h.ranges, h.process = h.ranges.With(span(l), l.Mode), l.Process
	case err == nil && !queued:
		h.ranges = h.ranges.Without(span(l))
		h.unsure = h.unsure && span(l) != ranges.All
	case wire.Transient(err):
		h.unsure = true
	case l.Flock: // flock(2) releases the old lock before it tries for the new one
		h.ranges = h.ranges.Without(span(l))
	}
	t.count += h.ranges.Len() - before
	t.mirror.update(ino, OwnerOf(l), h)
	if h.ranges.Len() == 0 && !h.unsure {
		if delete(owners, OwnerOf(l)); len(owners) == 0 {
			delete(t.files, ino)
		}
	}
}

// releasesExclusive reports whether a request may give up an exclusive lock on some byte.
func (t *Table) releasesExclusive(ino proto.InodeID, l fstypes.Lock) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.files[ino][OwnerOf(l)]
	if h == nil || l.Mode == fstypes.LockExclusive {
		return false
	}
	for _, e := range h.ranges.Over(span(l)) {
		if e.Value == fstypes.LockExclusive {
			return true
		}
	}
	return h.unsure
}

// Expire marks all locks as lost, because their session has ended.
func (t *Table) Expire() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.expire()
}

func (t *Table) expire() {
	t.mirror.expire()
	if t.lost == nil {
		t.lost = map[proto.InodeID]map[Owner]*Held{}
	}
	for ino, owners := range t.files {
		maps.DeleteFunc(owners, func(_ Owner, h *Held) bool { return h.ranges.Len() == 0 })
		maps.Copy(owners, t.lost[ino])
		t.lost[ino] = owners
	}
	clear(t.files)
	t.count = 0
}

// Lost returns the locks on a file that were lost since ForgetLost. The result is read-only.
func (t *Table) Lost(ino proto.InodeID) map[Owner]*Held {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.lost[ino]
}

// ForgetLost is called once the files of the lost locks are fenced.
func (t *Table) ForgetLost() {
	if t.mirror.fenced != nil {
		t.mirror.fenced()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lost = nil
	t.mirror.forgetLost()
}

// addWaiter returns a new ticket, and the channel that Wake signals for it.
func (t *Table) addWaiter(ino proto.InodeID, l fstypes.Lock) (ticket uint64, wake <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.tickets++
	t.waiters[t.tickets] = waiter{ino, l, time.Now(), make(chan struct{}, 1)}
	return t.tickets, t.waiters[t.tickets].wake
}

func (t *Table) removeWaiter(ticket uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.waiters, ticket)
}

// Wake makes the waiter with the ticket ask the master again, if it still waits.
func (t *Table) Wake(ticket uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	syncx.Notify(t.waiters[ticket].wake)
}

// WakeAll makes every waiter ask the master again.
func (t *Table) WakeAll() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, w := range t.waiters {
		syncx.Notify(w.wake)
	}
}
