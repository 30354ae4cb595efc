package openfile

import (
	"cmp"
	"context"

	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/proto"
)

// BeforeName precedes a rename or link of a file. The master syncs a file before it logs the name, but
// it knows only the data that is committed. And while this client had no lease, it may have discarded
// data that a power cut took; only a sync by the writer finds that out.
func (t *Table) BeforeName(ctx context.Context, id proto.InodeID) error {
	return cmp.Or(t.flushForName(ctx, id), t.cfg.Queue.LostData(id))
}

func (t *Table) flushForName(ctx context.Context, id proto.InodeID) error {
	var dirty bool
	doubtful, _ := t.unsynced.Recalled(id)
	t.update(id, func(i *Inode) { dirty, doubtful = i.isDirty(), doubtful || i.recalled })
	if !dirty && !doubtful {
		return nil
	}
	i := t.Acquire(id)
	defer i.Release()
	if !doubtful {
		return i.flush(ctx, commit.Flush)
	}
	failures := i.failureCount()
	return cmp.Or(i.flush(ctx, commit.Sync), i.failureSince(failures))
}

// MayPrecedeName reports whether BeforeName has work to do for some file.
func (t *Table) MayPrecedeName() bool {
	_, found := t.unsynced.Recalled(0)
	t.acquireAll(func(i *Inode) bool {
		found = found || i.recalled || i.isDirty()
		return false
	})
	return found || t.cfg.Queue.HasLosses()
}
