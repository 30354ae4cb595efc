package filelock

import (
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
