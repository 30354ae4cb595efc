package openfile

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"syscall"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/client/internal/filelock"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// Keep mirrors the unsynced chunks in a store, and takes over those of a predecessor.
func (t *Table) Keep(store *succession.Store) { t.unsynced.Keep(store.Unsynced) }

// FlushObserver is called before each flush of a file, whatever its cause. Its result, unless nil, is
// called once all earlier writes would survive a crash of this process, and before the flush returns.
// Neither call holds a mutex of the client.
type FlushObserver func(proto.InodeID) (saved func())

// ObserveFlushes sets the observer.
func (t *Table) ObserveFlushes(observer FlushObserver) { t.observer.Store(&observer) }

func (t *Table) beginFlush(id proto.InodeID) (saved func()) {
	if observer := t.observer.Load(); observer != nil {
		return (*observer)(id)
	}
	return nil
}

// Inherit returns a handle for a file that a predecessor had open. Its attributes are unknown until
// Size is called.
func (t *Table) Inherit(id proto.InodeID, cred fstypes.Cred, flags uint32) *Handle {
	i := t.Acquire(id)
	i.mu.Lock()
	defer i.mu.Unlock()
	h := &Handle{ino: i, cred: cred, flags: flags, ahead: t.prefetched.NewStream(i, i.ReadAhead)}
	i.handles[h] = struct{}{}
	i.attr.Inode, i.attr.Mode = id, posix.TypeRegular
	if flags&syscall.O_ACCMODE != syscall.O_RDONLY {
		i.watch.changes++ // the predecessor may have left a push undone
		i.watch.inherited++
	}
	return h
}

// InheritLockMarks restores the fence that LockMarks describes.
func (h *Handle) InheritLockMarks(marks uint64) {
	i := h.ino
	i.mu.Lock()
	defer i.mu.Unlock()
	if h.locks.bystander = marks&succession.MarkBystander != 0; marks&succession.MarkLockLost != 0 {
		h.locks.lost.Store(true)
		h.locks.lostFcntl, i.fenced = marks&succession.MarkFcntl != 0, append(i.fenced, h)
	}
}

// Owners lists who has requested locks through the handle.
func (h *Handle) Owners() []filelock.Owner {
	h.ino.mu.Lock()
	defer h.ino.mu.Unlock()
	return slices.Collect(maps.Keys(h.locks.owners))
}

// LockMarks describes the handle's locks by succession.LockMarks.
func (h *Handle) LockMarks() (marks uint64) {
	i := h.ino
	i.mu.Lock()
	defer i.mu.Unlock()
	mark := func(bits uint64, applies bool) {
		if applies {
			marks |= bits
		}
	}
	for owner := range h.locks.owners {
		held := i.Locks.Has(i.id, owner) || i.Locks.Lost(i.id)[owner] != nil
		mark(succession.MarkLocked, held)
		mark(succession.MarkFcntl, held && !owner.Flock)
	}
	mark(succession.MarkLockLost, h.LostLock() || len(h.locks.unreported) > 0)
	mark(succession.MarkFcntl, h.locks.lostFcntl)
	mark(succession.MarkBystander, h.locks.bystander)
	return marks
}

// Saved reports whether the file's data is known to survive a crash of this process. A commit in the
// write-back queue survives in its journal.
func (h *Handle) Saved() bool { return h.ino.saved() }

func (i *Inode) saved() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.anyStream((*stream).isBuffering) || !i.committing.try() { // trying cannot violate the lock order
		return false
	}
	defer i.committing.release()
	state := i.commitState()
	return !i.isDirty() || state.InPlace() || i.masterRecoversAll()
}

// Save flushes an open file unless it is Saved. Write errors stay with its handles.
func (t *Table) Save(ctx context.Context, id proto.InodeID) error {
	i := t.Acquire(id)
	defer i.Release()
	if !i.saved() {
		return i.flushFully(ctx, commit.Flush)
	}
	i.mu.Lock()
	last := i.lastQueued
	i.mu.Unlock()
	return i.Queue.AwaitReceived(ctx, id, last)
}

// OwesError reports whether the handle has yet to report a write error.
func (h *Handle) OwesError() bool {
	h.ino.mu.Lock()
	defer h.ino.mu.Unlock()
	return h.owesError()
}

func (h *Handle) owesError() bool { return h.reported != h.ino.failures || h.closeErr != nil }

// FlushAll commits the dirty data of all files. Write errors stay with their handles.
func (t *Table) FlushAll(ctx context.Context) error {
	dirty := t.acquireAll((*Inode).isDirty)
	errs := make([]error, len(dirty))
	syncx.Each(dirty, commitParallel, func(k int, i *Inode) {
		defer i.Release()
		errs[k] = i.flush(ctx, commit.Flush)
	})
	return cmp.Or(errs...)
}

// Settle is FlushAll while nothing is being written. It fails unless every file ends up clean.
func (t *Table) Settle(ctx context.Context) error {
	err := t.FlushAll(ctx)
	t.acquireAll(func(i *Inode) bool {
		if i.lost == nil && i.isDirty() || i.reclaiming > 0 || i.reflinkInDoubt.Load() {
			err = cmp.Or(err, error(wire.InodeName(i.id).E(proto.Busy, "write back", "it has changes that the master has not confirmed")))
		}
		return false
	})
	return err
}
