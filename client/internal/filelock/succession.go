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
	for ino, owners := range t.files {
		for owner, h := range owners {
			l := succession.Lock{Inode: uint64(ino), Owner: succession.Owner(owner), Process: h.process}
			if h.unsure {
				to.Unsure = append(to.Unsure, l)
			}
			for _, e := range h.certain().Over(ranges.All) {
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
		l := fstypes.Lock{Owner: held.Owner.ID, Flock: held.Owner.Flock, Mode: fstypes.LockShared, Start: held.Start, End: held.End, Process: held.Process}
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
	records *succession.Table // nil: there is no successor
	fenced  func()            // set once; called without Table.mu
	held    map[holder][]mirrored
	lost    []succession.Ref
}

type holder struct {
	ino proto.InodeID
	Owner
}

type mirrored struct {
	ranges.Entry[fstypes.LockMode]
	record succession.Ref
}

// update adds an owner's new ranges before it removes the old ones, so a crash never loses a range.
// The table has room for more than the master grants to a session.
func (m *mirror) update(ino proto.InodeID, owner Owner, h *Held) {
	if m.records == nil {
		return
	}
	key := holder{ino, owner}
	old, entries := m.held[key], h.certain().Over(ranges.All)
	now, outdated := make([]mirrored, 0, len(entries)), make([]mirrored, 0, 4)
	for _, e := range entries {
		for len(old) > 0 && old[0].Start <= e.Start && old[0].Entry != e {
			old, outdated = old[1:], append(outdated, old[0])
		}
		if len(old) > 0 && old[0].Entry == e {
			old, now = old[1:], append(now, old[0])
			continue
		}
		var flags uint64
		if owner.Flock {
			flags |= succession.LockFlock
		}
		if e.Value == fstypes.LockExclusive {
			flags |= succession.LockExclusive
		}
		now = append(now, mirrored{e, m.records.Add(uint64(ino), owner.ID, e.Start, e.End, uint64(h.process), flags)})
	}
	for _, e := range append(outdated, old...) {
		m.records.Free(e.record)
	}
	if m.held[key] = now; len(now) == 0 {
		delete(m.held, key)
	}
}

func (m *mirror) expire() {
	for _, entries := range m.held {
		for _, e := range entries {
			m.records.Set(e.record, succession.LockFlags, m.records.Get(e.record, succession.LockFlags)|succession.LockLost)
			m.lost = append(m.lost, e.record)
		}
	}
	clear(m.held)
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
	t.mirror = mirror{records: records, fenced: fenced, held: map[holder][]mirrored{}}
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
	for ino, owners := range t.files {
		for owner, h := range owners {
			t.mirror.update(ino, owner, h)
		}
	}
	for _, r := range slices.Concat(found[0], found[succession.LockExclusive]) {
		records.Free(r)
	}
}
