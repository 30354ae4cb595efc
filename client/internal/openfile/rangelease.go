package openfile

import (
	"context"
	"errors"
	"math"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/client/internal/stride"
	"github.com/distrifs/distrifs/internal/byterange"
)

// Clients that write to different bytes of one file get range leases. The holder knows only a lower
// bound of the size, so appends need the whole file. So do writes that leave a gap, unless the master
// has found that no gap needs zeroing.

// errNeedsWholeFile makes a write start over with the exclusive lease. Nothing was written.
var errNeedsWholeFile = errors.New("a range lease is not enough")

// pinForWrite pins a lease that allows a write of n bytes at off.
func (h *Handle) pinForWrite(ctx context.Context, off int64, n int, duringRecall, wholeFile bool) (fstypes.Pin, error) {
	i := h.ino
	if !duringRecall && !wholeFile && n > 0 && 0 <= off && off <= math.MaxInt64-int64(n) && i.mayUseRangeLease() {
		pin, err := i.Cache.PinRange(ctx, i.table, i.id, h.describeWrite(off, n))
		if err != nil || !pin.Partial || i.mayUseRangeLease() {
			return pin, err
		}
		pin.Release()
	}
	release, held, err := i.pin(ctx, duringRecall)
	return fstypes.Pin{Release: release, Held: held}, err
}

func (h *Handle) describeWrite(off int64, n int) stride.Write {
	i, r := h.ino, bytesAt(off, n)
	i.mu.Lock()
	defer i.mu.Unlock()
	return stride.Write{Bytes: r, Gap: off > i.size(), Next: h.strides.Predict(r, uint64(i.chunkSize))}
}

func bytesAt(off int64, n int) byterange.Range {
	return byterange.Range{Start: uint64(off), End: uint64(off) + uint64(n)}
}

func (i *Inode) mayUseRangeLease() bool {
	return i.wholeFileOps.Load() == 0 && !i.reflinkInDoubt.Load()
}

func (i *Inode) hasRangeLease() bool {
	_, ranges := i.Cache.WriteLease(i.id)
	return ranges
}

// beginWholeFile precedes an operation that holds a token while it waits for the master, and has not
// pinned the exclusive lease. The master would recall a range lease, whose write-back needs the
// token, so until end is called no data is dirty under one.
func (i *Inode) beginWholeFile(ctx context.Context) (end func(), err error) {
	i.wholeFileOps.Add(1)
	end = func() { i.wholeFileOps.Add(-1) }
	if i.hasRangeLease() {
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
// whether that is a range lease, which a file with set-ID bits or capabilities cannot have.
func (h *Handle) PrepareWrite(ctx context.Context, off int64, n int, appends bool) (rangeLease bool, err error) {
	i := h.ino
	if whole, _ := i.Cache.WriteLease(i.id); whole || !i.Cache.Enabled() {
		return false, nil
	}
	if err := h.CheckWritable("write"); err != nil {
		return false, err
	}
	err = i.modify(ctx, h, false, func(ctx context.Context) error {
		pin, err := h.pinForWrite(ctx, off, n, false, appends)
		if rangeLease = pin.Partial; err == nil {
			pin.Release()
		}
		return err
	})
	return rangeLease, err
}
