package openfile

import (
	"context"

	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// checkFlags decides whether the file's flags allow a change of its data. The master sees no
// overwrite, so only this protects an append-only file. The caller has pinned the lease.
func (i *Inode) checkFlags(op string, change posix.Change) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.refusedByFlags(op, change)
}

// refusedByFlags is checkFlags with i.mu held.
func (i *Inode) refusedByFlags(op string, change posix.Change) error {
	if kind := posix.CheckFlags(i.attr.Flags, change); kind != proto.OK {
		return i.name().E(kind, op, "the file is immutable or append-only")
	}
	return nil
}

// changeOf classifies a write to a file of a size.
func changeOf(w Write, size int64) posix.Change {
	if w.Append || w.Offset >= size {
		return posix.Extend
	}
	return posix.Alter
}

// FlushInode commits the dirty data of a file.
func (t *Table) FlushInode(ctx context.Context, id proto.InodeID) error {
	i := t.Acquire(id)
	defer i.Release()
	return i.flush(ctx, commit.Flush)
}
