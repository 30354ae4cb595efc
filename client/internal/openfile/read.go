package openfile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/diskcache"
	"github.com/distrifs/distrifs/client/internal/readahead"
	"github.com/distrifs/distrifs/client/internal/replica"
	"github.com/distrifs/distrifs/client/internal/retry"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/hostflags"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

const (
	readParallel = 8 // frames of one large read
	maxRereads   = 8 // of a range that other clients keep changing

	// Each retry of a read asks the master. So that a deep queue does not flood it, every
	// promptRetries waiting reads of a file add crowdDelay to the pause.
	promptRetries = 64
	crowdDelay    = 500 * time.Millisecond
	maxCrowdDelay = 5 * time.Second
)

// Read fills p from off. At the end of the file it returns io.EOF with the bytes before it.
func (h *Handle) Read(ctx context.Context, p []byte, off int64) (int, error) {
	return h.ReadWithin(ctx, p, off, 0)
}

// ReadWithin is Read for a caller that reads up to window bytes ahead itself. If that is as much as
// the handle would, its own read-ahead would only add a copy.
func (h *Handle) ReadWithin(ctx context.Context, p []byte, off, window int64) (int, error) {
	if err := h.checkReadable("read"); err != nil {
		return 0, err
	}
	ahead := &h.ahead
	if window >= h.ino.ReadAhead {
		ahead = nil
	}
	read := (*Inode).readRetaining
	if h.flags&hostflags.Direct != 0 {
		read = (*Inode).read
	}
	n, err := read(h.ino, ctx, ahead, p, off)
	h.ino.Session.Traffic.Read.Add(uint64(n))
	if err == nil || err == io.EOF {
		h.accessed()
	}
	return n, err
}

// ReadDirect is Read without read-ahead or an access time, for a caller that reads ahead itself.
func (h *Handle) ReadDirect(ctx context.Context, p []byte, off int64) (int, error) {
	n, err := h.ino.read(ctx, nil, p, off)
	h.ino.Session.Traffic.Read.Add(uint64(n))
	return n, err
}

// read is Read, through ahead unless that is nil.
//
// A hole or the end of a replica reads as zeros, but a concurrent truncation looks the same, and
// the file never held those zeros. So a read that met either is repeated if the file changed
// meanwhile. The same goes for a block of zeros, which may be a freed tail.
func (i *Inode) read(ctx context.Context, ahead *readahead.Stream, p []byte, off int64) (n int, err error) {
	if off < 0 {
		return 0, i.name().E(proto.Invalid, "read", "negative offset")
	}
	for rereads := 0; ; rereads++ {
		holes, cuts := i.holes.Load(), i.cuts.Load()
		var content uint64
		if n, content, err = i.readOnce(ctx, ahead, p, off); err != nil {
			return 0, err
		}
		metHole := i.holes.Load() != holes
		if !metHole && !hasZeroBlock(p[:n], off) || rereads == maxRereads {
			break
		}
		if err := i.refresh(ctx); err != nil {
			return 0, err
		}
		i.mu.Lock()
		same := i.content == content
		i.mu.Unlock()
		if same || !metHole && i.cuts.Load() == cuts {
			break
		}
	}
	if i.id.InSnapshot() {
		// Once the snapshot is deleted, its chunks may be overwritten in place. So the bytes count
		// only if it still exists after the read.
		if _, err := i.getAttr(ctx); err != nil {
			return 0, err
		}
	}
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// hasZeroBlock reports whether p's part of some block of the file is all zeros.
func hasZeroBlock(p []byte, off int64) bool {
	for n := int(tailBlock - off%tailBlock); len(p) > 0; p, n = p[n:], tailBlock {
		if n = min(n, len(p)); p[0] == 0 && bytes.Equal(p[:n-1], p[1:n]) {
			return true
		}
	}
	return false
}

// readOnce reads up to the end of the file, and returns the content version that it started from.
func (i *Inode) readOnce(ctx context.Context, ahead *readahead.Stream, p []byte, off int64) (n int, content uint64, err error) {
	if err := i.refresh(ctx); err != nil {
		return 0, 0, err
	}
	i.mu.Lock()
	size, content, prefetched, err := i.size(), i.content, i.prefetched, i.lost
	p = p[:min(int64(len(p)), max(size-off, 0))]
	i.mu.Unlock()
	switch {
	case err != nil || len(p) == 0:
	case prefetched != nil && i.readPrefetched(ctx, prefetched, p, off, content):
	default:
		defer i.Cache.BeginRead(i.id)()
		if ahead != nil && !i.Replicas.IsLocal(i.id, uint64(off/i.chunkSize)) {
			err = ahead.Read(ctx, p, off, size, content)
		} else {
			err = i.Load(ctx, p, off)
		}
	}
	return len(p), content, err
}

// Load implements readahead.Source. It sees dirty data.
func (i *Inode) Load(ctx context.Context, p []byte, off int64) error {
	if done, err := i.readDirty(ctx, p, off); done || err != nil {
		return err
	}
	if i.Disk != nil {
		return i.loadThroughDisk(ctx, p, off)
	}
	return i.fetch(ctx, p, off)
}

// fetch fills p from the chunkservers.
func (i *Inode) fetch(ctx context.Context, p []byte, off int64) error {
	if i.frameSize(off, len(p)) == len(p) { // spares the closures
		return i.readFrame(ctx, p, off)
	}
	return eachFrame(ctx, off, len(p), i.frameSize, func(ctx context.Context, at int64, n int) error {
		return i.readFrame(ctx, p[at-off:][:n], at)
	})
}

// eachFrame divides n bytes at off into parts as size says, and reads them in parallel.
func eachFrame(ctx context.Context, off int64, n int, size func(int64, int) int, read func(context.Context, int64, int) error) error {
	if n > 0 && size(off, n) == n {
		return read(ctx, off, n)
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(readParallel)
	for n > 0 {
		at, part := off, size(off, n)
		group.Go(func() error { return read(ctx, at, part) })
		off, n = off+int64(part), n-part
	}
	return group.Wait()
}

// frameSize returns how many of n bytes at off one frame reads.
func (i *Inode) frameSize(off int64, n int) int {
	if n <= pieceSize && off/i.chunkSize == (off+int64(n)-1)/i.chunkSize {
		return n
	}
	return withinPiece(off, n)
}

func withinPiece(off int64, n int) int { return int(min(int64(n), pieceEnd(off)-off)) }

// readDirty serves a read from an extent that holds all of it. Otherwise it waits until the dirty
// data in the range is on the replicas or has failed.
func (i *Inode) readDirty(ctx context.Context, p []byte, off int64) (done bool, err error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	n := int64(len(p))
	for index := off / i.chunkSize; len(i.streams) > 0 && index <= (off+n-1)/i.chunkSize; index++ {
		st, at := i.streams[uint64(index)], off-index*i.chunkSize // at may be outside the chunk
		e := st.newest(at, n)
		if e == nil {
			continue
		}
		if e.covers(at, n) {
			e.read(p, at)
			return true, nil
		}
		if st.filling != nil && st.filling.overlaps(at, n) {
			st.seal()
		}
		if st.sealHeld(at, at+n) {
			st.schedule()
		}
		e = st.newest(at, n)
		if err := i.wait(ctx, "read", func() bool { return st.isPast(e.seq) }); err != nil {
			return false, err
		}
	}
	return false, nil
}

// newest returns the last extent that overlaps a range of the chunk, or nil. st may be nil.
func (st *stream) newest(off, n int64) *extent {
	if st == nil {
		return nil
	}
	if st.filling != nil && st.filling.overlaps(off, n) {
		return st.filling
	}
	if first, limit := st.heldWithin(off, off+n); first < limit {
		return st.held[first]
	}
	for k := len(st.queue) - 1; k >= 0; k-- {
		if st.queue[k].overlaps(off, n) {
			return st.queue[k]
		}
	}
	return nil
}

// isPast reports whether the extents up to seq are acknowledged or have failed.
func (st *stream) isPast(seq uint64) bool { return len(st.queue) == 0 || st.queue[0].seq > seq }

// locate returns where to read a chunk. An uncommitted chunk is a hole unless this client wrote it.
func (i *Inode) locate(ctx context.Context, index uint64) (chunkmap.Location, error) {
	var own chunkmap.Location
	i.mu.Lock()
	if st := i.streams[index]; st != nil && !st.stale && !st.loc.Shared && (st.created || st.loc.Committed) {
		own = st.loc
	}
	i.mu.Unlock()
	if own.Chunk != 0 {
		if loc, ok := i.Chunks.Get(i.id, index); ok && loc.Chunk == own.Chunk && loc.Version > own.Version {
			return loc, nil
		}
		return own, nil
	}
	loc, err := i.Chunks.Locate(ctx, i.id, index)
	if loc.Changed { // an operator may have accepted it since it was cached
		i.Chunks.Drop(i.id, index, loc)
		loc, err = i.Chunks.Locate(ctx, i.id, index)
	}
	switch {
	case err != nil || !loc.Committed:
		return chunkmap.Location{}, err
	case loc.Changed:
		return chunkmap.Location{}, i.name().E(proto.IO, "read", "it changed after the backup that the master was restored from; see 'distrifs fsck'")
	}
	return loc, nil
}

// readFrame fills p, which lies within one chunk, from a good replica. It retries with fresh
// locations until the I/O timeout, unless all replicas are corrupt twice or the master says that
// the chunk is lost.
func (i *Inode) readFrame(ctx context.Context, p []byte, off int64) error {
	index, at := uint64(off/i.chunkSize), off%i.chunkSize
	budget := retry.Start(ctx, i.IOTimeout)
	defer budget.End()
	var last error
	var fresh chunkmap.Location // from the master, after the last attempt
	for corruptRounds, committing := 0, false; ; {
		loc, err := i.locate(budget.Context(), index)
		if err != nil {
			return i.locateError(index, err, last)
		}
		if loc.Committed && fresh.Committed && loc.Chunk != fresh.Chunk {
			loc = fresh // the stream's chunk was sealed, and another client's write has replaced it
		}
		if loc.Chunk == 0 {
			clear(p)
			i.holes.Add(1)
			return nil
		}
		result, err := i.Replicas.Read(budget.Context(), replica.Chunk{Inode: i.id, Index: index, Location: loc}, p, at)
		if err == nil {
			if result.Short {
				i.holes.Add(1)
			}
			if result.Recheck {
				i.Go(func() { i.recheck(index) })
			}
			if half := i.chunkSize / 2; result.Local && at < half && half <= at+int64(len(p)) {
				i.prepareLocal(index + 1)
			}
			return nil
		}
		if last = err; result.Corrupt {
			corruptRounds++
		}
		if ctx.Err() != nil {
			return wire.Interrupted(ctx, "read")
		}
		subject := proto.Ref{Inode: i.id, Chunk: loc.Chunk}
		if corruptRounds > 1 || fresh.Lost && fresh.Chunk == loc.Chunk {
			return subject.Wrap(proto.IO, "read", "no good replica is left; see 'distrifs fsck'", last)
		}
		if !loc.Committed && !committing { // the master repairs only committed chunks
			committing = true
			i.Go(func() { i.table.WriteBack(i.id) })
		}
		i.Chunks.Drop(i.id, index, loc)
		if i.pauseRead(budget, loc) != nil {
			return budget.Exhausted("read", subject, last)
		}
		if fresh, err = i.Chunks.Refresh(budget.Context(), i.id, index); err != nil {
			return i.locateError(index, err, last)
		}
		i.renewReadToken(index, fresh)
	}
}

// recheck looks for rebuilt shards. No read waits for it, because the master may be down.
func (i *Inode) recheck(index uint64) {
	ctx, cancel := context.WithTimeout(i.Background, chunkmap.RecheckInterval)
	defer cancel()
	_, _ = i.Chunks.Refresh(ctx, i.id, index) // a later read tries again
}

// renewReadToken passes a token on to the chunk's stream, whose location locate prefers.
func (i *Inode) renewReadToken(index uint64, fresh chunkmap.Location) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if st := i.streams[index]; st != nil && st.loc.Chunk == fresh.Chunk && st.loc.Version == fresh.Version {
		st.loc.ReadToken = fresh.ReadToken
	}
}

func (i *Inode) pauseRead(budget *retry.Budget, failed chunkmap.Location) error {
	defer chunkmap.BeginWait(budget.Context(), failed.Chain...).End()
	crowding := time.Duration(i.retrying.Add(1) / promptRetries)
	defer i.retrying.Add(-1)
	if err := budget.Pause(); err != nil || crowding == 0 {
		return err
	}
	return syncx.Sleep(budget.Context(), min(crowding*crowdDelay, maxCrowdDelay, i.IOTimeout/4))
}

// locateError adds the error of the previous attempt, if there was one, to that of the master.
func (i *Inode) locateError(index uint64, err, last error) error {
	if last == nil {
		return err
	}
	subject := proto.Ref{Inode: i.id, Text: fmt.Sprint("chunk index ", index)}
	return subject.Wrap(proto.KindOf(err), "read", "", errors.Join(err, last))
}

// prepareLocal sets up short-circuit reads of a chunk when a reader is halfway through the one
// before. Otherwise read-ahead would fetch much of it over the network.
func (i *Inode) prepareLocal(index uint64) {
	if size, _ := i.stat(); size <= int64(index)*i.chunkSize || i.Replicas.IsLocal(i.id, index) {
		return
	}
	i.Go(func() {
		if loc, err := i.Chunks.Locate(i.Background, i.id, index); err == nil && loc.Committed {
			i.Replicas.Prepare(replica.Chunk{Inode: i.id, Index: index, Location: loc})
		}
	})
}

// Listed records the order of a directory's files, from a page of its listing after cookie.
func (t *Table) Listed(dir proto.InodeID, cookie uint64, entries []fstypes.DirEntry) {
	t.predictor.Listed(dir, cookie, entries)
}

// PrefetchAfter fetches the small files that will probably be opened after this one.
func (t *Table) PrefetchAfter(opened proto.InodeID) {
	var files []prefetch
	for _, c := range t.predictor.Opened(opened) {
		key := t.prefetchKey(c) // before the location, which must be no older than its lease
		if c.First.Chunk != 0 { // only the map knows whether a write has replaced that chunk
			t.cfg.Chunks.FillFirst(c.Inode, c.First)
		}
		loc, _ := t.cfg.Chunks.Get(c.Inode, 0)
		if !loc.Committed || len(loc.Chain) == 0 || loc.Incomplete() {
			continue
		}
		// newInode takes over the prefetched file, so the inode must have no state yet.
		t.mu.RLock()
		if t.inodes[c.Inode] == nil {
			if f := t.prefetched.Add(c); f != nil {
				files = append(files, prefetch{File: f, chunk: loc, key: key})
			}
		}
		t.mu.RUnlock()
	}
	if len(files) > 0 {
		t.cfg.Go(func() { t.prefetch(files) })
	}
}

// prefetch is a small file to be fetched.
type prefetch struct {
	*readahead.File
	chunk chunkmap.Location
	key   *diskcache.Key // nil: the disk cache is not used
	data  []byte
}

func (t *Table) prefetch(files []prefetch) {
	for k := range files {
		files[k].data = files[k].Data()
	}
	if t.cfg.Disk != nil {
		files = t.prefetchFromDisk(files)
	}
	chunks, into := make([]chunkmap.Location, len(files)), make([][]byte, len(files))
	for k, f := range files {
		chunks[k], into[k] = f.chunk, f.data
	}
	t.cfg.Replicas.ReadBatch(t.cfg.Background, chunks, into, func(k int, ok bool) {
		if ok && t.cfg.Disk != nil {
			t.keepPrefetched(files[k].key, files[k].data)
		}
		files[k].Fetched(ok)
	})
}

// readPrefetched serves a read from data that was fetched before the open, unless the file has
// changed since.
func (i *Inode) readPrefetched(ctx context.Context, f *readahead.File, p []byte, off int64, content uint64) (ok bool) {
	more := false
	if content == 0 {
		ok, more = f.Read(ctx, p, off)
	}
	if !more {
		i.mu.Lock()
		defer i.mu.Unlock()
		i.dropPrefetched()
	}
	return ok
}

// dropPrefetched needs i.mu.
func (i *Inode) dropPrefetched() {
	if i.prefetched != nil {
		i.prefetched.Release()
		i.prefetched = nil
	}
}
