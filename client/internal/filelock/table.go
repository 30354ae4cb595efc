package filelock

import (
	"cmp"
	"maps"
	"sync"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/ranges"
	"github.com/distrifs/distrifs/internal/share"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	// MaxDelegated is how many ranges a user may hold while the client decides that user's requests.
	MaxDelegated = 1 << 10
	// maxDelegatedByAll bounds them for all users. In a handover, the master accepts more than that
	// beyond the limits of a session.
	maxDelegatedByAll = 4 * MaxDelegated
)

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
		Start: span(l).Start, End: span(l).End, Process: l.Process, User: l.User,
	}
}

// Held is what one owner has locked in one file.
type Held struct {
	owner         Owner
	number        uint64 // in the index; from 1
	ranges        ranges.Map[fstypes.LockMode]
	process, user uint32
	since         time.Time // when that process got its first range
	unsure        bool      // a request got no reply, so the master may have more
	// yielded is the most that is left of ranges after requests whose outcome is unknown.
	yielded ranges.Map[fstypes.LockMode]
}

// certain returns the ranges that the master cannot have given to another client.
func (h *Held) certain() ranges.Map[fstypes.LockMode] {
	held := h.ranges
	for y := range h.yielded.Over(ranges.All) {
		if y.Value == fstypes.LockNone {
			held = held.Without(y.Range)
			continue
		}
		for e := range held.Over(y.Range) {
			held = held.With(ranges.Range{Start: max(e.Start, y.Start), End: min(e.End, y.End)}, y.Value)
		}
	}
	return held
}

// Overlaps reports whether l covers a byte of h. It is for the values returned by Lost.
func (h *Held) Overlaps(l fstypes.Lock) bool {
	_, ok := h.ranges.First(span(l))
	return ok
}

func (h *Held) lock(e ranges.Entry[fstypes.LockMode]) fstypes.Lock {
	return fstypes.Lock{Owner: h.owner.ID, Flock: h.owner.Flock, Mode: e.Value, Start: e.Start, End: e.End, Process: h.process, User: h.user}
}

// lockedFile is what this client's owners have locked in one file.
type lockedFile struct {
	owners          map[Owner]*Held // never empty
	records, flocks index
	unsure          int // owners
}

type index = ranges.Index[fstypes.LockMode, *Held]

func (f *lockedFile) indexOf(owner Owner) *index {
	if owner.Flock {
		return &f.flocks
	}
	return &f.records
}

// Table holds this client's locks and its waiters.
type Table struct {
	mu        sync.Mutex
	files     map[proto.InodeID]*lockedFile
	usage     share.Usage                       // ranges in files
	delegable int                               // of those, up to MaxDelegated for each user
	numbered  uint64                            // Helds so far
	lost      map[proto.InodeID]map[Owner]*Held // ended with a session; their files are not fenced yet
	tickets   uint64                            // issued so far
	waiters   map[uint64]waiter                 // by ticket
	mirror    mirror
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
	return &Table{files: map[proto.InodeID]*lockedFile{}, waiters: map[uint64]waiter{}}
}

// Has reports whether an owner may hold a lock on a file.
func (t *Table) Has(ino proto.InodeID, owner Owner) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.held(ino, owner) != nil
}

func (t *Table) held(ino proto.InodeID, owner Owner) *Held {
	if f := t.files[ino]; f != nil {
		return f.owners[owner]
	}
	return nil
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
	if f := t.files[ino]; f != nil {
		for _, h := range f.owners {
			for e := range h.certain().Over(ranges.All) {
				list = append(list, toWire(ino, h.lock(e)))
			}
		}
	}
	return list
}

// CanDelegate reports whether the table has room and knows every lock that this client may hold on
// the file at the master.
func (t *Table) CanDelegate(ino proto.InodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	f := t.files[ino]
	return (f == nil || f.unsure == 0) && t.delegable < maxDelegatedByAll
}

// Decide answers a request for a file whose locks are delegated. done is false if the master must
// be asked, because the table is full or the request has to wait: the queues are the master's.
func (t *Table) Decide(ino proto.InodeID, l fstypes.Lock, wait bool) (done bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if h := t.held(ino, OwnerOf(l)); h != nil && l.Mode == fstypes.LockNone {
		l.User = h.user // a close names none
	}
	if t.usage.Of(l.User) >= MaxDelegated || t.delegable >= maxDelegatedByAll {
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
	f := t.files[ino]
	if f == nil {
		return other, false
	}
	h := cmp.Or(f.owners[OwnerOf(l)], &Held{})
	var e ranges.Entry[fstypes.LockMode]
	if l.Mode == fstypes.LockNone {
		e, ok = h.ranges.First(span(l))
	} else {
		e, h, ok = f.indexOf(OwnerOf(l)).Conflict(h.number, span(l), l.Mode)
	}
	if !ok {
		return other, false
	}
	return h.lock(e), true
}

// Note records a lock that the master has set or released without the Manager.
func (t *Table) Note(ino proto.InodeID, l fstypes.Lock) { t.record(ino, l, false, nil) }

// begin precedes a request to the master. It returns what the owner holds, for undo.
func (t *Table) begin(ino proto.InodeID, l fstypes.Lock) Held {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.held(ino, OwnerOf(l))
	if h == nil {
		return Held{}
	}
	isExclusive := func(mode fstypes.LockMode) bool { return mode == fstypes.LockExclusive }
	if l.Mode != fstypes.LockExclusive {
		h.yielded = h.yielded.With(span(l), l.Mode)
	} else if l.Flock && !h.ranges.Covers(ranges.All, isExclusive) { // flock(2) converts in two steps
		h.yielded = h.yielded.With(span(l), fstypes.LockNone)
	}
	t.mirror.update(ino, h, span(l))
	return *h
}

// undo takes back a granted request that a new master may not know of, and may refuse.
func (t *Table) undo(ino proto.InodeID, l fstypes.Lock, before Held) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if h := t.held(ino, OwnerOf(l)); h != nil && l.Mode != fstypes.LockNone {
		before.owner, before.number, before.unsure = h.owner, h.number, true
		t.put(ino, h, before, ranges.All)
	}
}

// record applies the outcome of a request to the master.
func (t *Table) record(ino proto.InodeID, l fstypes.Lock, queued bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if h := t.held(ino, OwnerOf(l)); h != nil && !wire.Transient(err) {
		h.yielded = h.yielded.Without(span(l))
	}
	t.apply(ino, l, queued, err)
}

func (t *Table) apply(ino proto.InodeID, l fstypes.Lock, queued bool, err error) {
	old := t.held(ino, OwnerOf(l))
	if old == nil {
		t.numbered++
		old = &Held{owner: OwnerOf(l), number: t.numbered}
	}
	h := *old
	switch {
	case err == nil && !queued && l.Mode != fstypes.LockNone:
		if h.ranges.Len() == 0 || h.process != l.Process {
			h.since = time.Now()
		}
		h.ranges, h.process, h.user = h.ranges.With(span(l), l.Mode), l.Process, l.User
	case err == nil && !queued:
		h.ranges = h.ranges.Without(span(l))
		h.unsure = h.unsure && span(l) != ranges.All
	case wire.Transient(err):
		h.unsure = true
	case l.Flock: // flock(2) releases the old lock before it tries for the new one
		h.ranges = h.ranges.Without(span(l))
	}
	t.put(ino, old, h, span(l))
}

// put changes what an owner holds, whose ranges differ only within changed.
func (t *Table) put(ino proto.InodeID, h *Held, after Held, changed ranges.Range) {
	f := t.files[ino]
	if f == nil {
		f = &lockedFile{owners: map[Owner]*Held{}}
		t.files[ino] = f
	}
	f.indexOf(h.owner).Update(h.number, h, h.ranges, after.ranges, changed)
	t.count(f, h, -1)
	*h = after
	t.count(f, h, 1)
	t.mirror.update(ino, h, changed)
	if h.ranges.Len() > 0 || h.unsure {
		f.owners[h.owner] = h
	} else if delete(f.owners, h.owner); len(f.owners) == 0 {
		delete(t.files, ino)
	}
}

// count adds h to the counters, or with sign -1 removes it.
func (t *Table) count(f *lockedFile, h *Held, sign int) {
	t.delegable -= min(t.usage.Of(h.user), MaxDelegated)
	t.usage.Add(h.user, sign*h.ranges.Len())
	t.delegable += min(t.usage.Of(h.user), MaxDelegated)
	if h.unsure {
		f.unsure += sign
	}
}

// releasesExclusive reports whether a request may give up an exclusive lock on some byte.
func (t *Table) releasesExclusive(ino proto.InodeID, l fstypes.Lock) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.held(ino, OwnerOf(l))
	if h == nil || l.Mode == fstypes.LockExclusive {
		return false
	}
	for e := range h.ranges.Over(span(l)) {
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
	for ino, f := range t.files {
		owners := f.owners
		maps.DeleteFunc(owners, func(_ Owner, h *Held) bool { return h.ranges.Len() == 0 })
		maps.Copy(owners, t.lost[ino])
		t.lost[ino] = owners
	}
	clear(t.files)
	t.usage, t.delegable = share.Usage{}, 0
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
