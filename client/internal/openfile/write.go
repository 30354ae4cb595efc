package openfile

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/client/internal/credit"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/invariant"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

const (
	sealDelay    = 20 * time.Millisecond // before an extent that does not fill is sent
	drainSeconds = 4                     // see fitWriteBuffer
	maxStreams   = 4096                  // of one file; then a write commits and syncs them
)

// Write describes a write.
type Write struct {
	Data   []byte
	Offset int64
	Append bool // at the end of the file, not at Offset
	Mapped bool // write-back of a mapping, which a recall may be waiting for
	Pinned bool // the caller has pinned the lease

	awaited bool // by MergeMapped

	// Placed, if set, gets the offset before the data becomes visible. It must not block.
	Placed func(off int64)
	// Piece, if set, is the memory of Data, for which FillsPiece holds. It is not copied, and
	// belongs to the file if any byte was written.
	Piece *pipeline.Buffer

	size *fstypes.Sizes // see fstypes.ExpectedSize; may be nil
}

// Write buffers data, and syncs it if the handle's flags say so. A short count comes with an error.
func (h *Handle) Write(ctx context.Context, w Write) (int, error) {
	if err := h.CheckWritable("write"); err != nil {
		return 0, err
	}
	w.size, _ = ctx.Value(fstypes.ExpectedSize{}).(*fstypes.Sizes)
	n, err := h.write(ctx, w)
	h.ino.Session.Traffic.Written.Add(uint64(n))
	if err == nil {
		err = h.SyncAs(ctx, h.flags)
	}
	return n, err
}

// write waits for the chunkservers while the cluster is full, because many programs ignore ENOSPC
// from close. It still tries: the write may overwrite data, or space may have been freed.
func (h *Handle) write(ctx context.Context, w Write) (n int, err error) {
	i := h.ino
	if w.Mapped || !i.Session.ClusterFull() {
		return h.writeBuffered(ctx, w)
	}
	failures := i.failureCount() // not h.reported, which a concurrent call may advance
	if n, err = h.writeBuffered(ctx, w); err != nil {
		return n, err
	}
	// After an interrupt the data stays buffered; EINTR would make the caller write it twice.
	_ = i.flush(ctx, commit.Flush)
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.failures == failures {
		return n, nil
	}
	if h.reported = i.failures; w.Piece == nil { // for a piece, n > 0 says that it was taken over
		n = 0
	}
	return n, i.failure
}

func (h *Handle) writeBuffered(ctx context.Context, w Write) (n int, err error) {
	err = h.ino.modify(ctx, h, w.Mapped, func(ctx context.Context) error {
		k, err := h.pinAndWrite(ctx, w, false)
		if err == errNeedsWholeFile {
			k, err = h.pinAndWrite(ctx, w, true)
		}
		if k > 0 { // a later attempt writes the rest
			n, w.Data, w.Offset, w.Placed, w.Piece, w.size = n+k, w.Data[k:], w.Offset+int64(k), nil, nil, nil
		}
		return err
	})
	return n, err
}

func (h *Handle) pinAndWrite(ctx context.Context, w Write, wholeFile bool) (int, error) {
	pin, err := h.pinForWrite(ctx, w.Offset, len(w.Data), w.Mapped || w.Pinned, wholeFile || w.Append)
	if err != nil {
		return 0, err
	}
	defer pin.Release()
	return h.writePinned(ctx, w, pin)
}

// writePinned writes after Cache.Pin. Without the lease it commits at once.
func (h *Handle) writePinned(ctx context.Context, w Write, pin fstypes.Pin) (int, error) {
	n, err := h.buffer(ctx, w, pin)
	if err == nil && !pin.Held {
		err = h.ino.flush(ctx, commit.Flush)
	}
	return n, err
}

// buffer puts a write into extents. It blocks while the write buffer is full.
func (h *Handle) buffer(ctx context.Context, w Write, pin fstypes.Pin) (n int, err error) {
	i := h.ino
	if err := i.lockWriting(ctx, "write"); err != nil {
		return 0, err
	}
	defer i.writing.release()
	i.writesLeased = pin.Held && !pin.Partial
	if pin.Held && invariant.Enabled() {
		i.checkLeased(ctx)
	}
	if w.awaited {
		defer i.noteAwaited()()
	}
	off, err := h.place(ctx, w, pin)
	if err != nil {
		return 0, err
	}
	for first := true; first || n < len(w.Data); first = false {
		part := w
		if part.Data = w.Data[n:min(n+credit.MaxWrite, len(w.Data))]; !first {
			part.Placed = nil
		}
		k, err := i.payAndBuffer(ctx, part, off+int64(n))
		if n += k; err != nil {
			return n, err
		}
	}
	// If the previous file was written with one call and closed, this one probably will be too.
	// Sending it now lets the chain work while the program gets its reply and calls close.
	i.mu.Lock()
	defer i.mu.Unlock()
	if n > 0 {
		h.strides.Add(bytesAt(off, n))
	}
	if i.writes++; i.writes == 1 && (w.Append || int64(n) == i.size()) && i.table.singleWrites.Load() {
		i.sealAll(false, true)
	}
	return n, nil
}

// noteAwaited brackets a write of MergeMapped, and maintains awaitedSeq. The writing token is held.
func (i *Inode) noteAwaited() (end func()) {
	i.mu.Lock()
	defer i.mu.Unlock()
	only := i.awaitedSeq == i.mtimeSeq || !i.isDirty()
	return func() {
		i.mu.Lock()
		defer i.mu.Unlock()
		if only {
			i.awaitedSeq = i.mtimeSeq
		}
	}
}

// payAndBuffer writes nothing unless the quotas have room for all of it. The writing token is held.
func (i *Inode) payAndBuffer(ctx context.Context, w Write, off int64) (n int, err error) {
	ticket, err := i.pay(ctx, off, len(w.Data))
	if err != nil {
		return 0, err
	}
	defer ticket.Done()
	if w.Placed != nil {
		w.Placed(off)
	}
	if w.Piece != nil {
		if err := i.adopt(ctx, w.Piece, len(w.Data), off); err != nil {
			return 0, err
		}
		return len(w.Data), nil
	}
	for n < len(w.Data) {
		k, err := i.copyIn(ctx, w.Data[n:], off+int64(n))
		if n += k; err != nil {
			return n, err
		}
	}
	return n, nil
}

// place checks a write, returns its offset, and zeroes the gap before it.
func (h *Handle) place(ctx context.Context, w Write, pin fstypes.Pin) (off int64, err error) {
	i := h.ino
	if w.Append {
		if err := i.refresh(ctx); err != nil {
			return 0, err
		}
	}
	i.mu.Lock()
	if err = i.lost; err == nil && (!w.awaited || len(h.locks.unreported) > 0) { // an older write's error must cost no stores
		err = h.takeError()
	}
	size, streams := i.size(), len(i.streams)
	if err == nil {
		err = i.refusedByFlags("write", changeOf(w, size))
	}
	i.writer = h.writer()
	i.mu.Unlock()
	if off = w.Offset; w.Append {
		off = size
	}
	switch {
	case err != nil:
	case w.size != nil && (size < w.size.Least || size > w.size.Most):
		err = fstypes.ErrResized
	case off < 0:
		err = i.name().E(proto.Invalid, "write", "negative offset")
	case off > math.MaxInt64-int64(len(w.Data)):
		err = i.name().E(proto.FileTooBig, "write", tooBig)
	case pin.Partial && !pin.ZeroTail && off > size:
		err = errNeedsWholeFile
	case streams >= maxStreams:
		err = i.flush(ctx, commit.Sync)
	}
	if err == nil && len(w.Data) > 0 && off > size && !pin.Partial {
		err = i.zeroGap(ctx, size, off, false)
	}
	return off, err
}

const tooBig = "beyond 2^63-1 bytes"

// copyIn buffers the part of p that lies in the piece at off.
func (i *Inode) copyIn(ctx context.Context, p []byte, off int64) (int, error) {
	index, at := uint64(off/i.chunkSize), off%i.chunkSize
	p = p[:min(int64(len(p)), pieceEnd(at)-at)]
	i.mu.Lock()
	defer i.mu.Unlock()
	if err := session.Check(ctx); err != nil {
		return 0, err
	}
	if i.rewrite(p, off) {
		return len(p), nil
	}
	st := i.streams[index]
	if st == nil || st.filling == nil || !st.filling.accepts(at, len(p)) || !i.grow(st.filling, at+int64(len(p))) {
		size := bufferSize(int64(len(p)))
		if off == i.lastEnd && at%pieceSize == 0 && off > 0 {
			size = pieceSize // a sequential writer will fill the piece
		}
		if err := i.reserve(ctx, size); err != nil {
			return 0, err
		}
		st = i.stream(index)
		st.seal()
		st.filling = newExtent(at, size)
	}
	st.filling.put(p, at)
	i.wrote(st, p, off)
	return len(p), nil
}

// adopt makes the first n bytes of a buffer the extent of the piece at off.
func (i *Inode) adopt(ctx context.Context, piece *pipeline.Buffer, n int, off int64) error {
	piece.Bytes = piece.Bytes[:pieceSize]
	e := &extent{off: off % i.chunkSize, n: int64(n), buf: piece.Bytes, mem: piece}
	e.sum(e.off, e.end()/proto.BlockSize*proto.BlockSize)
	i.mu.Lock()
	defer i.mu.Unlock()
	if err := session.Check(ctx); err != nil {
		return err
	}
	if i.rewrite(piece.Bytes[:n], off) {
		piece.Release()
		return nil
	}
	if err := i.reserve(ctx, pieceSize); err != nil {
		return err
	}
	st := i.stream(uint64(off / i.chunkSize))
	st.seal()
	st.filling = e
	i.wrote(st, piece.Bytes[:n], off)
	return nil
}

// noteWrite records a buffered write. i.mu is held.
func (i *Inode) noteWrite(p []byte, off int64) {
	end := off + int64(len(p))
	i.contentWritten(p, off)
	i.noteBlocks(off, end)
	i.end, i.lastEnd, i.modified = max(i.end, end), end, i.modified.With(off, end)
	if i.mtime = i.Session.Now(); !i.mtime.After(i.attr.Ctime) {
		i.mtime = i.attr.Ctime.Add(1) // the write must show even if this clock lags the master's
	}
	i.mtimeSeq++
	i.mtimeDirty, i.emptied = true, false
}

// wrote follows a write into the extent that st is filling. i.mu is held.
func (i *Inode) wrote(st *stream, p []byte, off int64) {
	if i.noteWrite(p, off); st.filling.full() {
		st.seal()
	} else if !i.timerArmed {
		i.timerArmed = true
		time.AfterFunc(sealDelay, func() {
			i.mu.Lock()
			defer i.mu.Unlock()
			i.timerArmed = false
			for _, st := range i.streams {
				st.seal()
			}
		})
	}
}

// grow makes room in an extent up to end, if there is memory without waiting. i.mu is held.
func (i *Inode) grow(e *extent, end int64) bool {
	if e.fits(end) {
		return true
	}
	size := bufferSize(end - e.off)
	if !i.table.dirty.TryAcquire(&i.account, int64(size)) {
		return false
	}
	mem := pipeline.GetBuffer(size)
	copy(mem.Bytes, e.buf[:e.n])
	i.free(e)
	e.mem, e.buf = mem, mem.Bytes[:size]
	return true
}

// fitWriteBuffer follows the acknowledgement of so many bytes. Beyond Config.WriteBuffer, the buffer holds
// what the chunkservers take in drainSeconds at their recent speed, so that on a slow network a close
// or a recall has no more to wait for.
func (t *Table) fitWriteBuffer(bytes int64) {
	if t.cfg.MaxWriteBuffer > t.cfg.WriteBuffer {
		_, perSecond := t.drained.add(bytes)
		t.dirty.SetTarget(max(drainSeconds*perSecond, t.cfg.WriteBuffer))
	}
}

// reserve waits for memory in the write buffer. i.mu is held, and released while waiting.
func (i *Inode) reserve(ctx context.Context, size int) (err error) {
	pool := i.table.dirty
	if pool.TryAcquire(&i.account, int64(size)) {
		return nil
	}
	i.sealAll(false, false) // partial extents hold memory too
	if i.unlocked(func() { err = i.awaitBuffer(ctx, size) }); err != nil {
		return wire.Interrupted(ctx, "write")
	}
	if err = session.Check(ctx); err != nil {
		pool.Release(&i.account, int64(size))
	}
	return err
}

// sealAll has all dirty data sent, and returns the sequence number of the last extent. With sync,
// the last unsent extent of each stream syncs its chunk. i.mu is held; inline releases it meanwhile.
func (i *Inode) sealAll(sync, inline bool) (last uint64) {
	var sealed []*stream
	for _, st := range i.streams {
		if st.sealHeld(0, i.chunkSize) || st.filling != nil {
			sealed = append(sealed, st)
		}
		if e := st.filling; e != nil {
			st.filling = nil
			st.enqueue(e)
		}
		if sync && st.next < len(st.queue) {
			st.queue[len(st.queue)-1].sync = true
		}
	}
	last = i.sealed
	for _, st := range sealed {
		if inline {
			st.sendInline()
		}
		st.schedule()
	}
	return last
}

// submitZeros queues an extent of zeros for a chunk. The writing token is held.
func (i *Inode) submitZeros(ctx context.Context, index uint64, zeros *extent) error {
	if !zeros.optional { // otherwise the chunk is not shared
		ticket, err := i.payForZeros(ctx, index)
		if err != nil {
			return err
		}
		defer ticket.Done()
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if err := session.Check(ctx); err != nil {
		return err
	}
	st := i.stream(index)
	i.modified = i.modified.With(st.base()+zeros.off, st.base()+zeros.end())
	i.contentChanged(st.base()+zeros.off, min(st.base()+zeros.end(), i.size()))
	st.submit(zeros)
	return nil
}

// zeroGap zeroes the chunks from the end of the file up to offset to, because the replicas of the
// last one may still hold data from before a truncation. With sync, the zeros go to stable storage.
// The writing token is held.
func (i *Inode) zeroGap(ctx context.Context, size, to int64, sync bool) error {
	if err := i.zeroReservedGap(ctx, to, sync); err != nil {
		return err
	}
	if loc, err := i.lastChunk(ctx, size); err != nil || loc.Chunk == 0 || !loc.Committed {
		return err
	}
	if _, err := i.getAttr(ctx); err != nil { // another client may have written there
		return err
	}
	size, _ = i.stat()
	if loc, err := i.lastChunk(ctx, size); err != nil || size >= to || loc.Chunk == 0 || !loc.Committed {
		return err
	}
	if err := i.endGrowth(ctx); err != nil {
		return err
	}
	at := size % i.chunkSize
	return i.submitZeros(ctx, uint64(size/i.chunkSize), &extent{off: at, n: min(to-size, i.chunkSize-at), sync: sync})
}

// endGrowth precedes a write that makes replicas longer than the file. If the master would recover
// the size from them, it gets the size first. The writing token is held.
func (i *Inode) endGrowth(ctx context.Context) error {
	i.mu.Lock()
	marked := i.growth.Marked
	i.growth.Chunk = 0
	i.mu.Unlock()
	if !marked {
		return nil
	}
	return i.flushFully(ctx, commit.Flush)
}

// lastChunk locates the chunk that a file of this size ends within. It is a hole if the file ends
// on a chunk boundary.
func (i *Inode) lastChunk(ctx context.Context, size int64) (chunkmap.Location, error) {
	if size%i.chunkSize == 0 {
		return chunkmap.Location{}, nil
	}
	return i.locate(ctx, uint64(size/i.chunkSize))
}

// PinLease acquires the exclusive lease and delays its recall until release is called.
func (h *Handle) PinLease(ctx context.Context) (release func(), err error) {
	if err := h.CheckWritable("write"); err != nil {
		return nil, err
	}
	err = h.ino.modify(ctx, h, false, func(ctx context.Context) (err error) {
		release, _, err = h.ino.pin(ctx, false)
		return err
	})
	return release, err
}

// MergeMapped writes back mapped data that depends on the file's contents. merge returns it; it
// runs under the exclusive lease, may read the file, and runs again if the lease is lost.
//
// It returns when the data would survive the loss of this client. Until then the caller still has the
// stores, so data that is discarded with a session is merged and written again.
func (h *Handle) MergeMapped(ctx context.Context, off int64, merge func(fstypes.LeaseGeneration) ([]byte, error)) error {
	i := h.ino
	if err := h.CheckWritable("write"); err != nil {
		return err
	}
	for {
		var failures, refusals uint64
		written := false
		err := i.modify(ctx, h, true, func(ctx context.Context) error {
			release, held, err := i.pin(ctx, true)
			if err != nil {
				return err
			}
			defer release()
			lease := i.Cache.PageGeneration(i.id)
			size, _ := i.stat()
			p, err := merge(lease)
			if written = err == nil && (!held || lease != 0 && i.Cache.PageGeneration(i.id) == lease); written {
				i.mu.Lock()
				failures, refusals = i.failures, i.refusals
				i.mu.Unlock()
				uncut := &fstypes.Sizes{Least: min(size, off+int64(len(p))), Most: math.MaxInt64} // the pin keeps only others out
				_, err = h.writePinned(ctx, Write{Data: p, Offset: off, Mapped: true, awaited: true, size: uncut}, fstypes.Pin{Held: held})
			}
			if errors.Is(err, fstypes.ErrResized) {
				written, err = false, nil
			}
			return err
		})
		if err == nil && written {
			err = i.saveMapped(ctx)
		}
		if err != nil {
			return err
		}
		if !written {
			continue
		}
		if again, err := h.outcomeSince(failures, refusals); err != nil {
			return err
		} else if !again {
			return h.SyncAs(ctx, h.flags)
		}
	}
}

// saveMapped is FlushData for write-backs. The kernel sends thousands at once, so they take turns at
// waiting: each acknowledgement would wake them all.
func (i *Inode) saveMapped(ctx context.Context) error {
	i.mu.Lock()
	last := i.sealAll(false, true)
	i.mu.Unlock()
	if err := i.awaiting.acquire(ctx, "write back"); err != nil {
		return err
	}
	defer i.awaiting.release()
	i.mu.Lock()
	err := i.awaitAcknowledged(ctx, last)
	if i.mu.Unlock(); err != nil {
		return err
	}
	return i.commitUnlessInPlace(ctx)
}

// outcomeSince tells whether the data that was buffered at these counts has failed, or must be written
// again. The handle goes on owing the errors from before.
func (h *Handle) outcomeSince(failures, refusals uint64) (again bool, err error) {
	i := h.ino
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.failures == failures || proto.KindOf(i.failure) == proto.SessionExpired {
		return i.failures != failures || i.refusals != refusals, nil
	}
	if h.reported == failures {
		h.reported = i.failures
	}
	return false, i.failure
}
