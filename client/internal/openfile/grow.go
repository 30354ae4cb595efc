package openfile

import (
	"cmp"
	"context"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/client/internal/credit"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/unsynced"
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A file also grows without a write, by a truncation or an allocation. Under an exclusive lease that
// is a commit in the write-back queue. All functions here need the writing token, and no dirty data.

// zeroTail says that the replicas of a chunk have no old bytes from the end of the file up to an
// offset, not even after a power loss. It holds while one lease lasts and the file only grows.
type zeroTail struct {
	index      uint64
	end        int64  // in the file
	generation uint64 // of the lease; 0: nothing is known
}

// extendTo zeroes the old tail before the file grows to size, unless it is known to be zero. The
// zeros are synced, so that truncated data cannot reappear after a power loss.
func (i *Inode) extendTo(ctx context.Context, size int64) error {
	if err := i.refresh(ctx); err != nil {
		return err
	}
	generation, _ := i.Cache.StableGeneration(i.id)
	i.mu.Lock()
	old, tail, failures := i.size(), i.growth.tail, i.failures
	i.mu.Unlock()
	index := uint64(old / i.chunkSize)
	chunkEnd := int64(index+1) * i.chunkSize
	s := i.Session.Peek(false) // below level 17, the master takes the data before an extension for synced
	exact := s != nil && proto.FeatureLevel(s.Welcome().FeatureLevel) >= proto.FeatureLevel17
	known := exact && generation != 0 && tail.generation == generation && tail.index == index
	var err error
	switch {
	case size <= old || known && size <= tail.end:
		return nil
	case known && tail.end == chunkEnd:
		err = i.zeroReservedGap(ctx, size, true)
	default:
		if known && size < chunkEnd { // it grows in steps, and doubling bounds their syncs
			size = min(chunkEnd, size+size%i.chunkSize)
		}
		err = i.zeroGap(ctx, old, size, true)
	}
	if err = cmp.Or(err, i.drain(ctx, false), i.failureSince(failures)); err != nil {
		return err
	}
	if loc, _ := i.Chunks.Get(i.id, index); loc.Committed && old%i.chunkSize != 0 {
		i.mu.Lock()
		defer i.mu.Unlock()
		i.growth.tail = zeroTail{index, min(size, chunkEnd), generation}
	}
	return nil
}

// queueExtension completes a truncation to a greater size locally, if it can. It follows extendTo,
// and needs the committing token.
func (h *Handle) queueExtension(ctx context.Context, set fstypes.SetAttr) bool {
	i, size := h.ino, int64(*set.Size)
	if set.Mode != nil || set.UID != nil || set.GID != nil || set.Atime != nil || set.Mtime != nil && !set.Mtime.Now ||
		h.CheckWritable("truncate") != nil {
		return false
	}
	generation := i.Cache.MayGrow(i.id)
	last, _ := i.Chunks.Get(i.id, uint64((size-1)/i.chunkSize))
	if _, reserved := i.reservedGap(size); reserved && !last.Committed { // its blocks are unpredictable
		return false
	}
	req := commit.Extension(i.chunkSize, size, last.Committed)
	return h.queueGrowth(ctx, generation, &req)
}

// queueReservation is reserve for a range within one chunk, whose location is loc. Only the
// chunkservers are waited for, and they sync it as they do a write. Unless it returns true or an error,
// the master must do it.
func (h *Handle) queueReservation(ctx context.Context, loc chunkmap.Location, off, n int64, keepSize bool) (queued bool, err error) {
	i, index, size := h.ino, uint64(off/h.ino.chunkSize), off+n
	generation := i.Cache.MayGrow(i.id)
	if generation == 0 || i.chunkCount(size) != index+1 || n > credit.MaxWrite || !loc.Committed && (!loc.Fresh || index > 0) {
		return false, nil
	}
	if keepSize {
		size = 0
	}
	if err := i.extendTo(ctx, size); err != nil || !h.mayQueueGrowth() {
		return false, err
	}
	i.writesLeased = true
	ticket, err := i.pay(ctx, off, int(n))
	if err != nil {
		return false, nil // the master may yet find room
	}
	defer ticket.Done()
	err = i.Master.ReserveSpace(ctx, h.writer(), &pb.ReserveSpaceRequest{
		Inode: uint64(i.id), Chunk: uint64(loc.Chunk), Offset: uint64(off), Length: uint64(n), Fresh: !loc.Committed,
	})
	if err != nil || !i.committing.try() { // its holder may be waiting for the ticket
		return false, nil
	}
	defer i.committing.release()
	chunk := commit.Chunk{Index: index, ID: loc.Chunk, Committed: loc.Committed}
	if !loc.Committed { // a power cut may take its new replicas, which is no loss of synced data
		chunk.Unsynced, chunk.WrittenAt = true, loc.Version
	}
	req := commit.Reservation(i.chunkSize, size, chunk, blockset.Covering(uint64(off), uint64(off+n)))
	if !h.queueGrowth(ctx, generation, &req) {
		return false, nil
	}
	i.Cache.InvalidateKernelAttrs(i.id)
	created := !loc.Committed
	loc.Committed, loc.Fresh = true, false
	i.table.unsynced.Add(unsynced.Chunk{Inode: i.id, Index: index, Location: loc})
	if created { // a reservation leaves the replicas empty, so a log can grow in them
		i.Chunks.Put(i.id, index, loc)
		i.mu.Lock()
		defer i.mu.Unlock()
		i.growsIn(index)
	}
	return true, nil
}

// mayQueueGrowth is false while zeros await their commit, and after a truncation to zero, when the
// master would take the growth for the new content.
func (h *Handle) mayQueueGrowth() bool {
	i := h.ino
	i.mu.Lock()
	defer i.mu.Unlock()
	return !i.emptied && !i.isDirty()
}

// queueGrowth queues a commit that writes nothing. It needs the committing token.
func (h *Handle) queueGrowth(ctx context.Context, generation uint64, req *commit.Request) bool {
	i := h.ino
	req.Writer, req.Mtime = h.writer(), i.Session.Now()
	i.mu.Lock()
	if !req.Mtime.After(i.attr.Ctime) {
		req.Mtime = i.attr.Ctime.Add(1) // the change must show even if this clock lags the master's
	}
	if req.Modified = i.modified; req.Size > i.attr.Size {
		req.Modified = req.Modified.With(int64(i.attr.Size), int64(req.Size))
	}
	if i.durable && i.writes == 0 { // only a reservation can be unsynced, and the size outlasts its loss
		req.Synced.Size = req.Size
	}
	if i.mu.Unlock(); !h.mayQueueGrowth() || session.Check(ctx) != nil {
		return false
	}
	attr, mark, ok := i.Cache.Grow(i.id, generation, req)
	if !ok {
		return false
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.absorbOwn(attr, mark)
	i.noteWatch()
	i.exposed = true // a power cut may take the growth along with unsynced data
	return true
}
