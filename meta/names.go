package meta

import (
	"cmp"
	"context"
	"slices"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// nameLocks orders the commands that change one directory entry. Without it, a name could come to
// mean another inode between a request's admission and its Apply, and that inode would change
// without a recall.
type nameLocks struct{ table syncx.LockTable[entryName] }

type entryName struct {
	dir  proto.InodeID
	name string
}

// namesOf returns the entries that a command changes, in lock order.
func namesOf(c state.Command) (names []entryName) {
	for _, entry := range state.EffectsOf(c).Entries {
		if entry.Parent != 0 {
			names = append(names, entryName{entry.Parent, string(entry.Name)})
		}
	}
	slices.SortFunc(names, func(a, b entryName) int { return cmp.Or(cmp.Compare(a.dir, b.dir), cmp.Compare(a.name, b.name)) })
	return slices.Compact(names)
}

// lock takes the locks of names. Their holders wait only for the log, so it needs no time limit.
func (l *nameLocks) lock(names []entryName) (unlock func()) {
	unlocks := make([]func(), len(names))
	for i, name := range names {
		unlocks[i], _ = l.table.Lock(context.Background(), name)
	}
	return func() {
		for _, unlock := range unlocks {
			unlock()
		}
	}
}
