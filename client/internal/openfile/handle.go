package openfile

import (
	"cmp"
	"context"
	"io/fs"
	"sync/atomic"
	"syscall"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/client/internal/readahead"
	"github.com/distrifs/distrifs/client/internal/stride"
	"github.com/distrifs/distrifs/client/internal/writeback"
	"github.com/distrifs/distrifs/internal/hostflags"
	"github.com/distrifs/distrifs/proto"
)

// Handle is one open file. It is safe for concurrent use.
type Handle struct {
	ino    *Inode
	cred   fstypes.Cred
	flags  uint32 // of open(2)
	ahead  readahead.Stream
	closed atomic.Bool

	// Guarded by the inode's mutex.
	reported uint64 // Inode.failures that this handle has reported, or that preceded it
	closeErr error  // a write error that FlushFor reported; kept for the next sync
	closedBy uint64 // the process that got closeErr
	async    bool   // a close has returned without waiting
	locks    lockState
	strides  stride.Predictor
}

// Open returns a handle that takes over the caller's Acquire. unchanged says that the file is as
// this client last saw it, so what was cached of its data is still valid.
func (i *Inode) Open(cred fstypes.Cred, flags uint32, attr fstypes.Attr, unchanged bool) *Handle {
	i.mu.Lock()
	defer i.mu.Unlock()
	h := &Handle{ino: i, cred: cred, flags: flags, reported: i.failures, ahead: i.table.prefetched.NewStream(i, i.ReadAhead)}
	i.handles[h] = struct{}{}
	if _, unreported := i.table.reports.get(i.id); unreported && attr.Size == 0 { // see Inode.Release
		i.emptied, i.rewriting = true, true
	}
	i.revalidate(attr, unchanged)
	i.openCopy(flags)
	return h
}

// OpenNew is Open for a file that this client has just created. first is the chunk that was
// assigned with it, if any. mark is the creation's place in the write-back queue, if it is there.
func (i *Inode) OpenNew(cred fstypes.Cred, flags uint32, attr fstypes.Attr, first chunkmap.Location, mark writeback.Mark) *Handle {
	i.Chunks.SetChange(i.id, attr.Change)
	h := i.Open(cred, flags, attr, false)
	if first.Chunk != 0 {
		i.Chunks.Put(i.id, 0, first)
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.durable = true // there is no data
	if mark != (writeback.Mark{}) {
		i.lastQueued, i.createdAt = mark, mark
	}
	return h
}

// revalidate needs i.mu.
func (i *Inode) revalidate(attr fstypes.Attr, unchanged bool) {
	if i.absorb(attr, unchanged); !unchanged {
		i.content++
		i.durable = false
	}
}

// Inode returns the inode number.
func (h *Handle) Inode() proto.InodeID { return h.ino.id }

// Cred returns the identity that opened the file.
func (h *Handle) Cred() fstypes.Cred { return h.cred }

// Flags returns the flags of open(2).
func (h *Handle) Flags() uint32 { return h.flags }

// Attr returns the attributes as last known, with dirty data.
func (h *Handle) Attr() fstypes.Attr {
	h.ino.mu.Lock()
	defer h.ino.mu.Unlock()
	return h.ino.overlay(h.ino.attr)
}

// Size returns the current size, which another client may have changed.
func (h *Handle) Size(ctx context.Context) (int64, error) {
	err := h.ino.refresh(ctx)
	size, _ := h.ino.stat()
	return size, err
}

// writer returns the identity by which the master decides whether a write clears set-ID bits. Root
// clears none.
func (h *Handle) writer() fstypes.Cred {
	switch {
	case !h.ino.KeepSetIDs:
		return h.cred
	case h.cred.Privileges&proto.Squashed != 0:
		return fstypes.Cred{UID: h.cred.UID, GID: h.cred.GID, Privileges: proto.PrivilegeAccess | proto.PrivilegeSetID}
	}
	return fstypes.Cred{}
}

func (h *Handle) accessed() {
	if h.flags&hostflags.NoAtime == 0 {
		attr := h.Attr()
		h.ino.Atimes.Note(attr.Inode, &attr)
	}
}

// CheckOpen fails if the handle is closed.
func (h *Handle) CheckOpen(op string) error {
	if h.closed.Load() {
		return h.ino.name().Wrap(proto.BadHandle, op, "", fs.ErrClosed)
	}
	return nil
}

// CheckWritable fails unless the handle is open for writing.
func (h *Handle) CheckWritable(op string) error {
	return h.check(op, syscall.O_RDONLY, "the file is not open for writing")
}

func (h *Handle) checkReadable(op string) error {
	return h.check(op, syscall.O_WRONLY, "the file is not open for reading")
}

func (h *Handle) check(op string, forbidden uint32, detail string) error {
	if err := h.CheckOpen(op); err != nil || h.flags&syscall.O_ACCMODE != forbidden {
		return err
	}
	return h.ino.name().E(proto.BadHandle, op, detail)
}

// Flush waits until all earlier writes are on their whole chains and the master has received their
// commit. It reports a pending write error.
func (h *Handle) Flush(ctx context.Context) error { return h.publish(ctx, commit.Flush) }

// FlushData is Flush, except that it leaves an overwrite's modification time for a later commit.
func (h *Handle) FlushData(ctx context.Context) error {
	i := h.ino
	interrupted := h.Drain(ctx)
	i.mu.Lock()
	err := cmp.Or(h.takeError(), interrupted)
	i.mu.Unlock()
	if err != nil {
		return err
	}
	interrupted = i.commitUnlessInPlace(ctx)
	i.mu.Lock()
	defer i.mu.Unlock()
	return cmp.Or(h.takeError(), interrupted)
}

// commitUnlessInPlace follows drain, and makes the data part of the file.
func (i *Inode) commitUnlessInPlace(ctx context.Context) error {
	if err := i.committing.acquire(ctx, "flush"); err != nil {
		return err
	}
	i.mu.Lock()
	state, last := i.commitState(), i.lastQueued
	i.mu.Unlock()
	i.committing.release()
	if state.InPlace() { // perhaps only thanks to a commit that is still queued
		return i.Queue.AwaitReceived(ctx, i.id, last)
	}
	return i.flushFully(ctx, commit.Flush)
}

// Sync is Flush, and puts data and metadata on stable storage.
func (h *Handle) Sync(ctx context.Context) error { return h.publish(ctx, commit.Sync) }

// SyncData is Sync, except for the modification time.
func (h *Handle) SyncData(ctx context.Context) error { return h.publish(ctx, commit.DataSync) }

// SyncAs syncs as O_SYNC or O_DSYNC in flags require after a write. A mount pushes the size itself,
// because another mount's answer may wait for the pages that this write keeps locked.
func (h *Handle) SyncAs(ctx context.Context, flags uint32) error {
	why := commit.DataSync
	switch {
	case flags&syscall.O_SYNC == syscall.O_SYNC: // includes O_DSYNC on Linux
		why = commit.Sync
	case flags&syscall.O_DSYNC == 0:
		return nil
	}
	if h.ino.Session.Sizes() != nil {
		return h.finish(ctx, why)
	}
	return h.publish(ctx, why)
}

// publish is finish, and pushes the size.
func (h *Handle) publish(ctx context.Context, why commit.Reason) error {
	if err := h.finish(ctx, why); err != nil {
		return err
	}
	return h.ino.pushSize(ctx)
}

func (h *Handle) finish(ctx context.Context, why commit.Reason) error {
	var interrupted error
	if why != commit.Flush {
		interrupted = h.ino.beforeSync(ctx)
	}
	interrupted = cmp.Or(interrupted, h.ino.flushFully(ctx, why))
	h.ino.mu.Lock()
	defer h.ino.mu.Unlock()
	err := h.takeError()
	if err == nil && why != commit.Flush {
		err, h.closeErr = h.closeErr, nil
		if h.lostGuard() { // the data may have come too late for the lock's next holder
			err = h.reportLostLock()
		}
	}
	if why != commit.Flush {
		err = cmp.Or(err, h.ino.Queue.TakeLostData(h.ino.id))
	}
	return cmp.Or(err, interrupted)
}

// FlushFor is Flush for a close(2) by one of several processes that share the handle. An error is
// also reported to the other processes and by the next sync, so that a forked child that closes its
// descriptor does not take the error away from the writer.
func (h *Handle) FlushFor(ctx context.Context, process uint64) error {
	interrupted := h.ino.flushFully(ctx, commit.Flush)
	if interrupted == nil {
		interrupted = h.ino.pushClosed(ctx)
	}
	h.ino.mu.Lock()
	defer h.ino.mu.Unlock()
	if err := h.takeError(); err != nil {
		h.closeErr, h.closedBy = err, process
		return err
	}
	if h.closeErr != nil && h.closedBy != process {
		return h.closeErr
	}
	return interrupted
}

// takeError returns a write error or a lost lock that the handle has not reported yet. The inode's
// mutex is held.
func (h *Handle) takeError() error {
	if len(h.locks.unreported) > 0 {
		return h.reportLostLock()
	}
	if h.reported == h.ino.failures {
		return nil
	}
	h.reported = h.ino.failures
	return h.ino.failure
}

// lastFlush does not wait for the master after StartFlush, so that many commits share a message.
func (h *Handle) lastFlush(ctx context.Context) error {
	h.ino.mu.Lock()
	async := h.async
	if h.ino.mu.Unlock(); async {
		return h.ino.flush(ctx, commit.Flush)
	}
	return h.Flush(ctx)
}

// Close flushes the file and releases it, even if the flush fails.
func (h *Handle) Close() error {
	if h.closed.Swap(true) {
		return h.CheckOpen("close")
	}
	i := h.ino
	err := h.lastFlush(i.Background)
	h.ahead.Close()
	i.mu.Lock()
	delete(i.handles, h)
	h.unfence()
	i.mu.Unlock()
	i.Release()
	i.table.unsynced.Trim(i.Background)
	_ = i.table.reportAllSyncs(i.Background, reportBatch) // those of Trim; they stay pending after an error
	return err
}
