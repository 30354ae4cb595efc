package openfile

import (
	"cmp"
	"context"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/proto/pb"
)

// Allocate reserves space for n bytes at off, and extends the file over them unless keepSize is set.
func (h *Handle) Allocate(ctx context.Context, off, n int64, keepSize bool) error {
	return h.changeSpace(ctx, "allocate", off, n, func(ctx context.Context) error { return h.reserve(ctx, off, n, keepSize) })
}

// reserve needs the writing token, and no dirty data. Whatever the outcome, the master may have
// added chunks to the range, or replaced them.
func (h *Handle) reserve(ctx context.Context, off, n int64, keepSize bool) error {
	i := h.ino
	first, end := uint64(off/i.chunkSize), i.chunkCount(off+n)
	cached, _ := i.Chunks.Take(i.id, first)
	if queued, err := h.queueReservation(ctx, cached, off, n, keepSize); queued || err != nil {
		return err
	}
	err := h.fallocate(ctx, &pb.FallocateRequest{Offset: uint64(off), Length: uint64(n), Reserve: true}, keepSize, 0)
	i.Chunks.Invalidate(i.id, first, end)
	i.mu.Lock()
	defer i.mu.Unlock()
	for index, st := range i.streams {
		if first <= index && index < end && !st.loc.Committed && !st.isDirty() {
			st.invalidate()
		}
	}
	if cached.Fresh && err == nil { // a reservation leaves the replicas empty, so a log can grow in them
		i.growsIn(first)
	}
	return err
}

// zeroReserved is FALLOC_FL_ZERO_RANGE. The chunks stay, because space that was freed might not be
// had again, and the data stays too if the space is refused.
func (h *Handle) zeroReserved(ctx context.Context, off, n, size int64, keepSize bool) error {
	i := h.ino
	if err := h.reserve(ctx, off, n, keepSize); err != nil || off >= size {
		return err
	}
	i.resetGrowth()
	failures := i.failureCount()
	if err := i.zeroChunks(ctx, off, min(off+n, size), false); err != nil {
		return err
	}
	return cmp.Or(i.flush(ctx, commit.Flush), i.failureSince(failures))
}

// zeroChunks queues zeros for the committed chunks in a range. The writing token is held.
func (i *Inode) zeroChunks(ctx context.Context, off, end int64, sync bool) error {
	chunks := seeker{Inode: i}
	for queued := 1; off < end; queued++ {
		chunk, err := chunks.chunkFrom(ctx, uint64(off/i.chunkSize))
		base := int64(chunk.Index) * i.chunkSize
		if err != nil || !chunk.Committed || base >= end {
			return err
		}
		from, to := max(off-base, 0), min(end-base, i.chunkSize)
		if err = i.submitZeros(ctx, chunk.Index, &extent{off: from, n: to - from, sync: sync}); err == nil && queued%zeroBatch == 0 {
			err = i.flush(ctx, commit.Sync)
		}
		if err != nil {
			return err
		}
		off = base + to
	}
	return nil
}

// zeroBatch is how many chunks are zeroed at once.
const zeroBatch = 256

// zeroReservedGap is zeroGap for the chunks that are reserved beyond the end of the file. A writer
// that died before its commit may have left data in them.
func (i *Inode) zeroReservedGap(ctx context.Context, to int64, sync bool) error {
	if _, may := i.reservedGap(to); !may {
		return nil
	}
	if _, err := i.getAttr(ctx); err != nil { // another client may have written there
		return err
	}
	from, may := i.reservedGap(to)
	if !may {
		return nil
	}
	if err := i.endGrowth(ctx); err != nil {
		return err
	}
	return i.zeroChunks(ctx, from, to, sync)
}

// reservedGap returns the start of the first chunk beyond the end of the file, and whether any from
// there up to offset to may exist. Those have blocks in the block map.
func (i *Inode) reservedGap(to int64) (from int64, may bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	size := uint64(i.chunkSize)
	start, end := i.chunkCount(i.size())*size, i.chunkCount(to)*size
	if start >= uint64(to) || !fstypes.HasBlockMap(&i.attr) {
		return 0, false
	}
	counted, known := fstypes.CountedBlocks(&i.attr)
	return int64(start), !known || len(counted.Inside(blockset.Covering(start, end))) > 0
}
