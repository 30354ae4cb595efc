package openfile

import (
	"context"
	"errors"
	"math"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/commit"
)

// Clients that write to different chunks of one file get chunk leases. The holder knows only a lower
// bound of the size, so appends, and writes that leave a gap to be zeroed, need the whole file.

// errNeedsWholeFile makes a write start over with the exclusive lease. Nothing was written.
var errNeedsWholeFile = errors.New("a chunk lease is not enough")

// pinForWrite pins a lease that allows a write of n bytes at off.
func (i *Inode) pinForWrite(ctx context.Context, off int64, n int, duringRecall, wholeFile bool) (fstypes.Pin, error) {
	if !duringRecall && !wholeFile && n > 0 && 0 <= off && off <= math.MaxInt64-int64(n) && i.mayUseChunkLease() {
		pin, err := i.Cache.PinChunks(ctx, i.table, i.id, uint64(off/i.chunkSize), i.chunkCount(off+int64(n)))
		if err != nil || !pin.Partial || i.mayUseChunkLease() {
			return pin, err
		}
		pin.Release()
	}
	release, held, err := i.pin(ctx, duringRecall)
	return fstypes.Pin{Release: release, Held: held}, err
}

func (i *Inode) mayUseChunkLease() bool {
	return i.wholeFileOps.Load() == 0 && !i.reflinkInDoubt.Load()
}

func (i *Inode) hasChunkLease() bool {
	_, chunks := i.Cache.WriteLease(i.id)
	return chunks
}

// beginWholeFile precedes an operation that holds a token while it waits for the master, and has not
// pinned the exclusive lease. The master would recall a chunk lease, whose write-back needs the
// token, so until end is called no data is dirty under one.
func (i *Inode) beginWholeFile(ctx context.Context) (end func(), err error) {
	i.wholeFileOps.Add(1)
	end = func() { i.wholeFileOps.Add(-1) }
	if i.hasChunkLease() {
		release, _, err := i.pin(ctx, false)
		if err == nil {
			release()
			err = i.flush(ctx, commit.Flush) // a master that has stopped granting leases recalled nothing
		}
		if err != nil {
			end()
			return nil, err
		}
	}
	return end, nil
}

// PrepareWrite acquires the lease for a write, unless there is one on the whole file. It reports
// whether that is a chunk lease, which a file with set-ID bits or capabilities cannot have.
func (h *Handle) PrepareWrite(ctx context.Context, off int64, n int, appends bool) (chunkLease bool, err error) {
	i := h.ino
	if whole, _ := i.Cache.WriteLease(i.id); whole || !i.Cache.Enabled() {
		return false, nil
	}
	if err := h.CheckWritable("write"); err != nil {
		return false, err
	}
	err = i.modify(ctx, h, false, func(ctx context.Context) error {
		pin, err := i.pinForWrite(ctx, off, n, false, appends)
		if chunkLease = pin.Partial; err == nil {
			pin.Release()
		}
		return err
	})
	return chunkLease, err
}
