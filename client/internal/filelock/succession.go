package filelock

import (
	"slices"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/internal/ranges"
	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/proto"
)

// Export lists the locks for a successor in the same session. No request is in progress.
func (t *Table) Export(to *succession.Handover) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for ino, f := range t.files {
		for owner, h := range f.owners {
			l := succession.Lock{Inode: uint64(ino), Owner: succession.Owner(owner), Process: h.process, User: h.user}
			if h.unsure {
				to.Unsure = append(to.Unsure, l)
			}
			for e := range h.certain().Over(ranges.All) {
				l.Exclusive, l.Start, l.End = e.Value == fstypes.LockExclusive, e.Start, e.End
				to.Locks = append(to.Locks, l)
			}
		}
	}
}

// Import records the locks of a predecessor.
func (t *Table) Import(from *succession.Handover) {
	t.mu.Lock()
	defer t.mu.Unlock()
	add := func(held succession.Lock, outcome error) {
		l := fstypes.Lock{Owner: held.Owner.ID, Flock: held.Owner.Flock, Mode: fstypes.LockShared, Start: held.Start, End: held.End, Process: held.Process, User: held.User}
		if held.Exclusive {
			l.Mode = fstypes.LockExclusive
		}
		t.apply(proto.InodeID(held.Inode), l, false, outcome)
	}
	for _, held := range from.Locks {
		add(held, nil)
	}
	for _, held := range from.Unsure {
		add(held, proto.Unavailable)
	}
}

// mirror keeps a copy of the locks in shared memory, for the successor after a crash. It leaves out
// what a request in flight gives up, which the successor repeats. It is guarded by Table.mu.
type mirror struct {
	records *succession.Table                       // nil: there is no successor
	fenced  func()                                  // set once; called without Table.mu
	held    map[holder]ranges.Map[fstypes.LockMode] // what the records show
	refs    map[mirrored]succession.Ref
	lost    []succession.Ref
}

type holder struct {
	ino proto.InodeID
	Owner
}

type mirrored struct {
	holder
	ranges.Entry[fstypes.LockMode]
}

// update adds an owner's new ranges before it removes the old ones, so a crash never loses a range.
// They differ only within changed. The table has room for more than the master grants to a session.
func (m *mirror) update(ino proto.InodeID, h *Held, changed ranges.Range) {
	if m.records == nil {
		return
	}
	key := holder{ino, h.owner}
	old, now := m.held[key], h.certain()
	for e := range now.Except(old, changed) {
		var flags uint64
		if h.owner.Flock {
			flags |= succession.LockFlock
		}
		if e.Value == fstypes.LockExclusive {
			flags |= succession.LockExclusive
		}
		process := uint64(h.process) | uint64(h.user)<<succession.UserShift
		m.refs[mirrored{key, e}] = m.records.Add(uint64(ino), h.owner.ID, e.Start, e.End, process, flags)
	}
	for e := range old.Except(now, changed) {
		m.records.Free(m.refs[mirrored{key, e}])
		delete(m.refs, mirrored{key, e})
	}
	if m.held[key] = now; now.Len() == 0 {
		delete(m.held, key)
	}
}

func (m *mirror) expire() {
	for _, r := range m.refs {
		m.records.Set(r, succession.LockFlags, m.records.Get(r, succession.LockFlags)|succession.LockLost)
		m.lost = append(m.lost, r)
	}
	clear(m.held)
	clear(m.refs)
}

func (m *mirror) forgetLost() {
	for _, r := range m.lost {
		m.records.Free(r)
	}
	m.lost = nil
}

// Keep mirrors the locks in records, which may be nil. fenced must leave a trace of the lost locks
// in the shared memory, because their records go after it has returned. Keep precedes all other calls.
func (t *Table) Keep(records *succession.Table, fenced func()) {
	t.mirror = mirror{records: records, fenced: fenced, held: map[holder]ranges.Map[fstypes.LockMode]{}, refs: map[mirrored]succession.Ref{}}
}

// Recover takes over the records of a predecessor that has crashed. Another crash may interrupt it.
func (t *Table) Recover() {
	t.mu.Lock()
	defer t.mu.Unlock()
	records := t.mirror.records
	found := map[uint64][]succession.Ref{}
	for r := range records.All() {
		kind := records.Get(r, succession.LockFlags) & (succession.LockLost | succession.LockExclusive)
		found[kind] = append(found[kind], r)
	}
	load := func(lost uint64) {
		// Where the ranges of an interrupted change overlap, the exclusive one counts.
		for _, r := range slices.Concat(found[lost], found[lost|succession.LockExclusive]) {
			flags := records.Get(r, succession.LockFlags)
			l := fstypes.Lock{
				Owner: records.Get(r, succession.LockOwner), Flock: flags&succession.LockFlock != 0, Mode: fstypes.LockShared,
				Start: records.Get(r, succession.LockStart), End: records.Get(r, succession.LockEnd),
				Process: uint32(records.Get(r, succession.LockProcess)),
				User:    uint32(records.Get(r, succession.LockProcess) >> succession.UserShift),
			}
			if flags&succession.LockExclusive != 0 {
				l.Mode = fstypes.LockExclusive
			}
			t.apply(proto.InodeID(records.Get(r, succession.Key)), l, false, nil)
		}
	}
	t.mirror.records = nil // so that no copy of a lost lock passes for a held one
	load(succession.LockLost)
	t.expire()
	t.mirror.lost = slices.Concat(found[succession.LockLost], found[succession.LockLost|succession.LockExclusive])
	load(0)
	t.mirror.records = records
	for ino, f := range t.files {
		for _, h := range f.owners {
			t.mirror.update(ino, h, ranges.All)
		}
	}
	for _, r := range slices.Concat(found[0], found[succession.LockExclusive]) {
		records.Free(r)
	}
}
