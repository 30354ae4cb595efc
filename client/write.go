package client

import (
	"context"
	"math"
	"time"

	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

const (
	gatherDelay = 20 * time.Millisecond // a run that does not fill is sent after so long
	maxStreams  = 4096                  // chunks of a file that wait for commit or sync; then both are done
)

// placement says where a write goes.
type placement struct {
	off    int64
	atEnd  bool            // not at off
	mapped bool            // it is not to wait for a recall of pages
	pinned bool            // the caller pins the lease, so a recall waits for it
	found  func(off int64) // is told where it goes before it comes into effect; may be nil
}

// write takes p over into runs. It blocks while there is no memory for it. n <
// len(p) comes with an error. If p is a piece of the file, it may be all that is in a piece of memory: with n > 0 that
// is the file's.
func (i *inode) write(ctx context.Context, f *File, p []byte, piece *Piece, place placement) (n int, err error) {
	if i.c.sessions.ClusterFull() && !place.mapped {
		return i.writeThrough(ctx, f, p, piece, place)
	}
	return i.writeBuffered(ctx, f, p, piece, place)
}

// writeThrough waits for the chunkservers, because many programs ignore an ENOSPC from close. The
// write is still tried: it may overwrite, or space may have been freed.
func (i *inode) writeThrough(ctx context.Context, f *File, p []byte, piece *Piece, place placement) (n int, err error) {
	i.mu.Lock()
	failures := i.failures // not f.seen, which a concurrent call may advance
	i.mu.Unlock()
	if n, err = i.writeBuffered(ctx, f, p, piece, place); err != nil {
		return n, err
	}
	// After an interrupt the bytes stay buffered; EINTR would have the caller write them twice.
	_ = i.flush(ctx, false)
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.failures == failures {
		return n, nil
	}
	f.seen = i.failures
	if piece == nil { // for a piece, n > 0 says that its memory was taken over
		n = 0
	}
	return n, i.failure
}

func (i *inode) writeBuffered(ctx context.Context, f *File, p []byte, piece *Piece, place placement) (n int, err error) {
	err = i.modify(ctx, f, place.mapped, func(ctx context.Context) error {
		if piece != nil {
			piece.Bytes = p // an earlier attempt may have extended it
		}
		k, err := i.tryWrite(ctx, f, p[n:], piece, place)
		if k > 0 {
			n, place.off, place.found = n+k, place.off+int64(k), nil
		}
		return err
	})
	return n, err
}

func (i *inode) tryWrite(ctx context.Context, f *File, p []byte, piece *Piece, place placement) (n int, err error) {
	release, held, err := i.c.cache.Pin(ctx, i.id, place.mapped || place.pinned)
	if err != nil {
		return 0, err
	}
	defer release()
	n, err = i.gatherAll(ctx, f, p, piece, place)
	if err == nil && !held {
		err = i.flush(ctx, false)
	}
	return n, err
}

// gatherAll is write under the lease.
func (i *inode) gatherAll(ctx context.Context, f *File, p []byte, piece *Piece, place placement) (n int, err error) {
	if err := i.beginChange(ctx, "write"); err != nil {
		return 0, err
	}
	defer i.writing.release()
	off, err := i.beginWrite(ctx, f, p, place.off, place.atEnd)
	if err != nil {
		return 0, err
	}
	if place.found != nil {
		place.found(off)
	}
	if piece != nil {
		if err := i.take(ctx, piece, off); err != nil {
			return 0, err
		}
		n = len(p)
	}
	for n < len(p) {
		k, err := i.gather(ctx, p[n:], off+int64(n))
		if n += k; err != nil {
			return n, err
		}
	}
	i.sendWhole(int64(n))
	return n, nil
}

// sendWhole follows a write of n bytes. If they are the whole file, as all of the last one were that was
// written and closed, they go out at once: their chain works while the program gets its answer and asks for the close.
func (i *inode) sendWhole(n int64) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.writes++; i.writes == 1 && n == i.size() && i.c.wholeWrites.Load() {
		i.sealAll(false, (*stream).sendKept)
	}
}

// beginWrite checks a write, finds its offset, and makes the gap before it zero.
func (i *inode) beginWrite(ctx context.Context, f *File, p []byte, off int64, appending bool) (int64, error) {
	if appending {
		if err := i.refresh(ctx); err != nil {
			return 0, err
		}
	}
	i.mu.Lock()
	err := i.lost
	if err == nil {
		err = f.takeError()
	}
	size, streams := i.size(), len(i.streams)
	i.writer = f.changer()
	i.mu.Unlock()
	if err != nil {
		return 0, err
	}
	if appending {
		off = size
	}
	if off < 0 {
		return 0, proto.E(proto.Invalid, "write", wire.InodeName(i.id), "negative offset")
	}
	if off > math.MaxInt64-int64(len(p)) {
		return 0, proto.E(proto.FileTooBig, "write", wire.InodeName(i.id), "beyond 2^63-1 bytes")
	}
	if streams >= maxStreams {
		if err := i.flush(ctx, true); err != nil {
			return 0, err
		}
	}
	if len(p) > 0 && off > size {
		return off, i.zeroGap(ctx, size, off, false)
	}
	return off, nil
}

// gather takes over what of p belongs to the piece at off.
func (i *inode) gather(ctx context.Context, p []byte, off int64) (int, error) {
	index, at := uint64(off/i.c.chunkSize), off%i.c.chunkSize
	p = p[:min(int64(len(p)), pieceEnd(at)-at)]
	i.mu.Lock()
	defer i.mu.Unlock()
	if err := session.Check(ctx); err != nil {
		return 0, err
	}
	st := i.stream(index)
	if r := st.gathering; r == nil || !r.takes(at, len(p)) || !i.grow(r, at+int64(len(p))) {
		size := i.runSize(off, at, len(p))
		if err := i.reserve(ctx, size); err != nil {
			i.prune(st)
			return 0, err
		}
		st = i.stream(index) // the lock was let go: it may be another
		st.seal()
		st.gathering = newRun(at, size)
		i.armDelay()
	}
	r := st.gathering
	r.put(p, at)
	if r.full() {
		st.seal()
	}
	i.wrote(off + int64(len(p)))
	return len(p), nil
}

// take makes a piece of memory the run that is the piece of the file at off.
func (i *inode) take(ctx context.Context, piece *Piece, off int64) error {
	r := &run{off: off % i.c.chunkSize, n: int64(len(piece.Bytes)), mem: piece}
	piece.Bytes = piece.Bytes[:pieceSize]
	r.buf = piece.Bytes
	r.sum(r.off, r.end()/proto.BlockSize*proto.BlockSize)
	i.mu.Lock()
	defer i.mu.Unlock()
	if err := session.Check(ctx); err != nil {
		return err
	}
	if err := i.reserve(ctx, pieceSize); err != nil {
		return err
	}
	st := i.stream(uint64(off / i.c.chunkSize))
	st.seal()
	if r.full() {
		st.keep(r)
	} else {
		st.gathering = r
		i.armDelay()
	}
	i.wrote(off + r.n)
	return nil
}

// wrote notes that bytes up to end have been taken over; i.mu is held.
func (i *inode) wrote(end int64) {
	i.end = max(i.end, end)
	i.lastWrite = end
	i.mtime = i.c.sessions.Now()
	if known := i.attr.Ctime; !i.mtime.After(known) { // a clock behind the master's: what is written has to show
		i.mtime = known.Add(1)
	}
	i.mtimeDirty = true
	i.content++
}

// newRun makes an empty run whose memory has been reserved.
func newRun(at int64, size int) *run {
	mem := pipeline.GetBuffer(size)
	return &run{off: at, buf: mem.Bytes[:size], mem: mem}
}

// runSize decides how much memory a new run gets: a writer that goes on where it
// ended fills the rest of the piece, another one perhaps nothing more.
func (i *inode) runSize(off, at int64, n int) int {
	if off == i.lastWrite && at%pieceSize == 0 && off > 0 {
		return pieceSize
	}
	return bufferSize(int64(n))
}

// grow makes room for bytes up to end. It fails when there is no memory at once.
func (i *inode) grow(r *run, end int64) bool {
	if r.fits(end) {
		return true
	}
	size, old := bufferSize(end-r.off), len(r.buf)
	if !i.c.writeBudget.TryAcquire(&i.buffered, int64(size)) {
		return false
	}
	bigger := newRun(r.off, size)
	copy(bigger.buf, r.buf[:r.n])
	r.mem.Release()
	i.c.writeBudget.Release(&i.buffered, int64(old))
	r.mem, r.buf = bigger.mem, bigger.buf
	return true
}

// reserve waits for memory. What is gathering goes out first, for nobody else
// would send it. i.mu is held, and let go while waiting.
func (i *inode) reserve(ctx context.Context, size int) error {
	if i.c.writeBudget.TryAcquire(&i.buffered, int64(size)) {
		return nil
	}
	i.sealAll(false, nil)
	i.mu.Unlock()
	err := i.c.writeBudget.Acquire(ctx, &i.buffered, int64(size))
	i.mu.Lock()
	if err != nil {
		return wire.Interrupted(ctx, "write")
	}
	if err = session.Check(ctx); err != nil {
		i.c.writeBudget.Release(&i.buffered, int64(size))
	}
	return err
}

// sealAll ends all that gathers, has first send it, if that is not nil, and the streams what
// that leaves. It returns the seq of the last run. With sync the last run of each stream
// syncs the chunk. i.mu is held, and first may let it go.
func (i *inode) sealAll(sync bool, first func(*stream)) (last uint64) {
	var ended []*stream
	for _, st := range i.streams {
		if st.gathering != nil {
			st.gathering.sync = st.gathering.sync || sync
			st.endRun()
			ended = append(ended, st)
		} else if sync && st.next < len(st.kept) {
			st.kept[len(st.kept)-1].sync = true
		}
	}
	last = i.sealed
	for _, st := range ended {
		if first != nil {
			first(st)
		}
		st.attend()
	}
	return last
}

// armDelay sees to it that a run goes out although nothing fills it; i.mu is held.
func (i *inode) armDelay() {
	if i.delayed {
		return
	}
	i.delayed = true
	time.AfterFunc(gatherDelay, func() {
		i.mu.Lock()
		defer i.mu.Unlock()
		i.delayed = false
		i.sealAll(false, nil)
	})
}

// zeroGap makes the bytes of the last chunk from the end of the file, at from,
// to its own end or to zero: they may be left from before a truncation. Chunks
// that are not part of the file hold no such bytes. With sync the zeros go to stable
// storage at once. The writing token is held.
func (i *inode) zeroGap(ctx context.Context, from, to int64, sync bool) error {
	if loc, err := i.lastChunk(ctx, from); err != nil || loc.chunk == 0 || !loc.committed {
		return err
	}
	// Another client may have written there in the meantime.
	if _, err := i.c.GetAttr(ctx, i.id); err != nil {
		return err
	}
	i.mu.Lock()
	from = i.size()
	i.mu.Unlock()
	loc, err := i.lastChunk(ctx, from)
	if err != nil || from >= to || loc.chunk == 0 || !loc.committed {
		return err
	}
	if err := i.beginGap(ctx); err != nil {
		return err
	}
	at := from % i.c.chunkSize
	i.mu.Lock()
	defer i.mu.Unlock()
	if err := session.Check(ctx); err != nil {
		return err
	}
	st := i.stream(uint64(from / i.c.chunkSize))
	st.seal()
	st.keep(&run{off: at, n: min(to-from, i.c.chunkSize-at), sync: sync})
	return nil
}

// lastChunk finds the chunk that the end of the file at size lies within; it is
// a hole when the end is on a border of chunks.
func (i *inode) lastChunk(ctx context.Context, size int64) (location, error) {
	if size%i.c.chunkSize == 0 {
		return location{}, nil
	}
	return i.where(ctx, uint64(size/i.c.chunkSize))
}

// changer is on whose account the master takes set-id bits off a file that is written to through
// f: nobody's that could lose any, if the caller does that itself.
func (f *File) changer() Cred {
	if f.ino.c.opts.KeepSetIDs {
		return Cred{}
	}
	return f.cred
}
