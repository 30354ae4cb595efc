package openfile

import (
	"context"
	"math"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

const (
	minFreedTail = 256 << 10 // less is not worth a round trip
	tailBlock    = 4096      // only whole blocks are freed, so that readers can spot them
)

// SetAttr changes attributes, in order with the file's writes and commits.
func (t *Table) SetAttr(ctx context.Context, cred fstypes.Cred, id proto.InodeID, set fstypes.SetAttr) (fstypes.Attr, error) {
	endChown, err := t.beginChown(ctx, id, &set)
	if err != nil {
		return fstypes.Attr{}, err
	}
	defer endChown()
	if set.Mode != nil && *set.Mode&posix.SetIDs != 0 && !t.cfg.KeepSetIDs {
		// A commit clears set-ID bits, so that of earlier writes must not follow this change.
		i := t.Acquire(id)
		defer i.Release()
		if err := i.flush(ctx, commit.Flush); err != nil {
			return fstypes.Attr{}, err
		}
	}
	if set.Size != nil || set.Mtime != nil {
		i := t.Acquire(id)
		defer i.Release()
		if set.Size != nil {
			return i.truncate(ctx, nil, cred, set)
		}
		end, err := i.beginWholeFile(ctx)
		if err != nil {
			return fstypes.Attr{}, err
		}
		defer end()
		if err := i.committing.acquire(ctx, "setattr"); err != nil { // a commit sets the time too
			return fstypes.Attr{}, err
		}
		defer i.committing.release()
	}
	return t.setAttr(ctx, cred, id, set)
}

// setAttr needs the inode's committing token if it changes the size or the modification time.
func (t *Table) setAttr(ctx context.Context, cred fstypes.Cred, id proto.InodeID, set fstypes.SetAttr) (fstypes.Attr, error) {
	attr, mark, err := t.cfg.Master.SetAttr(ctx, cred, id, set)
	if err != nil {
		return attr, err
	}
	if set.Mtime != nil {
		t.update(id, func(i *Inode) {
			i.mtimeDirty = false // the explicit time wins over that of earlier writes
			if attr.Size > 0 {   // recovering the size would set another, except for an announced chunk
				i.growth.Chunk = 0
			}
		})
	}
	return t.MergeOwn(attr, mark), nil
}

// Truncate is Table.SetAttr with a size, but fails if the handle is closed or lost a lock.
func (h *Handle) Truncate(ctx context.Context, cred fstypes.Cred, set fstypes.SetAttr) (fstypes.Attr, error) {
	if err := h.CheckOpen("truncate"); err != nil {
		return fstypes.Attr{}, err
	}
	return h.ino.truncate(ctx, h, cred, set)
}

func (i *Inode) truncate(ctx context.Context, h *Handle, cred fstypes.Cred, set fstypes.SetAttr) (attr fstypes.Attr, err error) {
	err = i.modify(ctx, h, false, func(ctx context.Context) error {
		attr, err = i.tryTruncate(ctx, cred, set, h)
		return err
	})
	if err == nil && attr.Size > 0 {
		i.pushTruncated(ctx)
	}
	return attr, err
}

// tryTruncate commits all earlier writes first, even those beyond the new end, because the master
// may refuse the truncation. h is nil for a truncation by path.
func (i *Inode) tryTruncate(ctx context.Context, cred fstypes.Cred, set fstypes.SetAttr, h *Handle) (attr fstypes.Attr, err error) {
	if *set.Size > math.MaxInt64 {
		return attr, i.name().E(proto.FileTooBig, "truncate", tooBig)
	}
	size, leased := int64(*set.Size), false
	var release func()
	if size > 0 {
		// A kernel writes no page back during a truncation, so a recall may be waiting for this one.
		release, leased, err = i.pin(ctx, i.Cache.KernelCaches(i.id))
	} else {
		release, err = i.beginWholeFile(ctx)
	}
	if err != nil {
		return attr, err
	}
	defer release()
	if size > 0 { // the master's check would come after the zeros
		if err := i.checkFlags("truncate", posix.Alter); err != nil {
			return attr, err
		}
	}
	if err := i.lockWriting(ctx, "truncate"); err != nil {
		return attr, err
	}
	defer i.writing.release()
	if err = i.flushExisting(ctx); err == nil && size > 0 {
		if h == nil {
			i.expectReflink()
		}
		err = i.extendTo(ctx, size)
	}
	if err == nil {
		err = i.committing.acquire(ctx, "truncate")
	}
	if err != nil {
		return attr, err
	}
	old, _ := i.stat()
	if size <= old || h == nil || !h.queueExtension(ctx, set) {
		_, err = i.table.setAttr(ctx, cred, i.id, set)
	}
	if err == nil {
		attr = i.truncated(size, size > old)
	}
	i.committing.release()
	if err == nil && leased {
		i.freeTail(ctx, size, old)
	}
	return attr, err
}

// flushExisting is flush, unless the file no longer exists.
func (i *Inode) flushExisting(ctx context.Context) error {
	if _, lost := i.stat(); lost != nil {
		return lost
	}
	return i.flush(ctx, commit.Flush)
}

// truncated updates the local state to a new size, and returns the attributes.
func (i *Inode) truncated(size int64, grew bool) fstypes.Attr {
	freed := i.chunkCount(size) // the first index that is gone
	i.Chunks.Invalidate(i.id, freed, chunkmap.End)
	i.mu.Lock()
	defer i.mu.Unlock()
	durable, kept := i.durable, growth{} // freed chunks need no sync
	if grew {
		kept.tail = i.growth.tail
	}
	i.invalidateStreams(freed, chunkmap.End)
	i.table.unsynced.Truncate(i.id, freed)
	i.durable, i.end, i.ackedEnd, i.written, i.growth = durable, 0, 0, nil, kept
	if size == 0 { // the master keeps the old content until it learns of a sync
		i.exposed, i.emptied, i.rewriting = true, true, true
	}
	i.watch.pushed = min(i.watch.pushed, size)
	i.noteWatch()
	i.contentChanged(size, math.MaxInt64)
	return i.overlay(i.attr)
}

// invalidateStreams invalidates those at first <= index < end. i.mu is held.
func (i *Inode) invalidateStreams(first, end uint64) {
	for index, st := range i.streams {
		if first <= index && index < end {
			st.invalidate()
		}
	}
}

// freeTail punches the rest of the last chunk out of its replicas, after a truncation from old to
// size bytes; the master frees only whole chunks. The caller holds the writing token and has pinned
// the exclusive lease, so nobody has extended the file since. A failure loses no data.
func (i *Inode) freeTail(ctx context.Context, size, old int64) {
	at := size % i.chunkSize
	from := (at + tailBlock - 1) / tailBlock * tailBlock
	to := min(old-size+at, i.chunkSize) / tailBlock * tailBlock
	if to-from < minFreedTail {
		return
	}
	loc, err := i.lastChunk(ctx, size)
	if err != nil || !loc.Committed || loc.Shared || loc.Incomplete() || session.Check(ctx) != nil {
		return
	}
	i.cuts.Add(1)
	if i.submitZeros(ctx, uint64(size/i.chunkSize), &extent{off: from, n: to - from, optional: true}) == nil {
		_ = i.drain(ctx, false) // if interrupted, the extent stays ordered before later writes
	}
}

// Empty truncates the file to zero without waiting for earlier writes.
func (i *Inode) Empty(ctx context.Context, cred fstypes.Cred) error {
	end, err := i.beginWholeFile(ctx)
	if err != nil {
		return err
	}
	defer end()
	if err := i.lockWriting(ctx, "truncate"); err != nil {
		return err
	}
	defer i.writing.release()
	return i.overtake(ctx, "truncate", func() error {
		_, err := i.table.setAttr(ctx, cred, i.id, fstypes.SetAttr{Size: new(uint64)})
		return err
	})
}

// OpenTruncating is Empty where open does the truncation, as the master does for O_TRUNC.
func (i *Inode) OpenTruncating(ctx context.Context, open func() error) error {
	end, err := i.beginWholeFile(ctx)
	if err != nil {
		return err
	}
	defer end()
	if err := i.writing.acquire(ctx, "open"); err != nil {
		return err
	}
	defer i.writing.release()
	return i.overtake(ctx, "open", open)
}

// overtake runs a truncation to zero and discards the writes before it. Meanwhile nothing is
// committed and no chunk is requested: one that was assigned after the truncation would belong to
// the emptied file and receive the old data. The writing token is held.
func (i *Inode) overtake(ctx context.Context, op string, truncate func() error) error {
	if err := i.endGrowth(ctx); err != nil { // the master must know the size of what it keeps
		return err
	}
	if err := i.committing.acquire(ctx, op); err != nil {
		return err
	}
	defer i.committing.release()
	i.mu.Lock()
	defer i.mu.Unlock()
	i.emptying = true
	err := i.wait(ctx, op, func() bool { return i.assigning == 0 })
	if err == nil {
		i.unlocked(func() { err = truncate() })
	}
	if err == nil {
		i.discardDirty()
		_ = i.Queue.TakeLostData(i.id) // that data is no longer wanted
		i.durable = true
		i.unlocked(func() { i.truncated(0, false) })
	}
	i.emptying = false
	i.broadcast()
	return err
}
