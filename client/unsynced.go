package client

import (
	"cmp"
	"container/list"
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/client/internal/retry"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
)

// Closing a file puts its data on all replicas, but not on their disks. The client remembers such
// chunks for a later sync of the file or of everything. It keeps the version that they were written
// at, because only that shows whether their chunkservers have lost power since (L9).

const (
	maxUnsynced      = 1 << 16 // chunks; beyond that, Close syncs the oldest
	unsyncedBatch    = 256     // so many at a time
	unsyncedParallel = 64

	// closeSyncWait bounds the wait of Client.Close for one chunk, so that a client can end while
	// its cluster is down. The data is on the chunkservers, and staying would not make it safer.
	closeSyncWait = 15 * time.Second
)

// unsyncedChunks holds the chunks that no stream will sync. Its mutex is a leaf.
type unsyncedChunks struct {
	mu      sync.Mutex
	files   map[proto.InodeID]*list.Element // of *unsyncedFile
	order   list.List                       // least recently written first
	count   int
	serial  uint64
	failure error // of a sync that nobody waited for

	limit    int
	trimming sync.Mutex // held across syncs; before mu
}

type unsyncedFile struct {
	chunks []unsyncedChunk // sorted by chunk id
	shared bool            // copies may hold its chunks, which then outlive it
}

type unsyncedChunk struct {
	ino    proto.InodeID
	index  uint64
	loc    location
	serial uint64 // changes when it is written again
}

func newUnsyncedChunks() *unsyncedChunks {
	return &unsyncedChunks{files: map[proto.InodeID]*list.Element{}, limit: maxUnsynced}
}

func (f *unsyncedFile) search(id proto.ChunkID) (int, bool) {
	return slices.BinarySearchFunc(f.chunks, id, func(c unsyncedChunk, id proto.ChunkID) int { return cmp.Compare(c.loc.chunk, id) })
}

// noteUnsynced is called before a stream forgets its chunk; i.mu is held.
func (st *stream) noteUnsynced() {
	if st.syncedSeq >= st.ackedSeq {
		return
	}
	st.ino.durable = false
	if st.loc.committed && st.durableSeq < st.ackedSeq {
		st.ino.c.unsynced.add(unsyncedChunk{ino: st.ino.id, index: st.index, loc: st.loc})
	}
}

func (u *unsyncedChunks) add(c unsyncedChunk) {
	u.mu.Lock()
	defer u.mu.Unlock()
	e := u.files[c.ino]
	if e == nil {
		e = u.order.PushBack(&unsyncedFile{})
		u.files[c.ino] = e
	}
	u.order.MoveToBack(e)
	f := e.Value.(*unsyncedFile)
	k, found := f.search(c.loc.chunk)
	switch {
	case !found:
		f.chunks = slices.Insert(f.chunks, k, c)
		u.count++
	case f.chunks[k].loc.version.Age() == c.loc.version.Age():
		f.chunks[k] = c
	}
	u.serial++
	f.chunks[k].serial = u.serial
}

// edit calls fn if the file has unsynced chunks.
func (u *unsyncedChunks) edit(ino proto.InodeID, fn func(*unsyncedFile)) {
	u.mu.Lock()
	defer u.mu.Unlock()
	e := u.files[ino]
	if e == nil {
		return
	}
	f := e.Value.(*unsyncedFile)
	u.count -= len(f.chunks)
	fn(f)
	if u.count += len(f.chunks); len(f.chunks) == 0 {
		u.order.Remove(e)
		delete(u.files, ino)
	}
}

// remove forgets a chunk unless it was written again.
func (u *unsyncedChunks) remove(c unsyncedChunk) {
	u.edit(c.ino, func(f *unsyncedFile) {
		if k, found := f.search(c.loc.chunk); found && f.chunks[k].serial == c.serial {
			f.chunks = slices.Delete(f.chunks, k, k+1)
		}
	})
}

// dropFrom forgets the chunks that a truncation or deletion frees.
func (u *unsyncedChunks) dropFrom(ino proto.InodeID, first uint64) {
	u.edit(ino, func(f *unsyncedFile) {
		f.chunks = slices.DeleteFunc(f.chunks, func(c unsyncedChunk) bool { return c.index >= first && !f.shared })
	})
}

func (u *unsyncedChunks) markShared(ino proto.InodeID) {
	u.edit(ino, func(f *unsyncedFile) { f.shared = true })
}

func (u *unsyncedChunks) of(ino proto.InodeID) (chunks []unsyncedChunk) {
	u.edit(ino, func(f *unsyncedFile) { chunks = slices.Clone(f.chunks) })
	return chunks
}

// beyond lists the oldest chunks, leaving out at most keep.
func (u *unsyncedChunks) beyond(keep int) (chunks []unsyncedChunk) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for e := u.order.Front(); e != nil && len(chunks) < u.count-keep; e = e.Next() {
		chunks = append(chunks, e.Value.(*unsyncedFile).chunks...)
	}
	return chunks
}

func (u *unsyncedChunks) overflows() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.count > u.limit
}

func (u *unsyncedChunks) swapFailure(err error) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.failure, err = err, u.failure
	return err
}

// trimUnsynced bounds the table. The next Client.Sync reports a failure.
func (c *Client) trimUnsynced() {
	u := c.unsynced
	if !u.overflows() {
		return
	}
	u.trimming.Lock()
	defer u.trimming.Unlock()
	if !u.overflows() {
		return
	}
	oldest := u.beyond(u.limit - unsyncedBatch)
	if err := c.syncChunks(c.background, oldest, func(unsyncedChunk) {}); err != nil {
		_ = u.swapFailure(err) // one error stands for all
	}
	for _, chunk := range oldest {
		u.remove(chunk)
	}
}

// syncClosed syncs what files that were closed left unsynced.
func (c *Client) syncClosed(ctx context.Context) error {
	err := c.syncChunks(ctx, c.unsynced.beyond(0), c.unsynced.remove)
	return cmp.Or(c.unsynced.swapFailure(nil), err)
}

// syncChunks calls settled for each chunk that is durable or lost for good. After a timeout it
// starts no more syncs, each of which might take as long again.
func (c *Client) syncChunks(ctx context.Context, chunks []unsyncedChunk, settled func(unsyncedChunk)) error {
	if len(chunks) == 0 {
		return nil
	}
	group, running := errgroup.WithContext(ctx)
	group.SetLimit(unsyncedParallel)
	lost := make([]error, len(chunks))
	for k, chunk := range chunks {
		group.Go(func() error {
			if running.Err() != nil {
				return wire.Interrupted(running, "sync")
			}
			err := c.syncChunk(ctx, chunk)
			if wire.Transient(err) {
				return err
			}
			if lost[k] = err; err != nil {
				c.opts.Logger.Error("data of a closed file could not be synced", "inode", uint64(chunk.ino), "error", err)
			}
			settled(chunk)
			return nil
		})
	}
	err := group.Wait()
	return cmp.Or(cmp.Or(lost...), err)
}

// syncChunk follows a chunk through changes of its chain. One that was freed needs no sync.
func (c *Client) syncChunk(ctx context.Context, u unsyncedChunk) error {
	if c.closed.Load() {
		limited, cancel := context.WithTimeout(ctx, closeSyncWait)
		defer cancel()
		ctx = limited
	}
	p := retry.Start(ctx, c.opts.IOTimeout)
	defer p.End()
	for loc := u.loc; ; {
		err := c.syncChain(p.Context(), loc)
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return wire.Interrupted(ctx, "sync")
		}
		loc, err = c.replaceChain(p, &brokenChain{u.ino, u.index, loc, false, err})
		switch kind := proto.KindOf(err); {
		case kind == proto.Stale || kind == proto.NotFound || err == nil && loc.chunk != u.loc.chunk:
			return nil
		case err != nil:
			return asWriteError(err, wire.InodeName(u.ino))
		case loc.version.Age() > u.loc.version.Age():
			return proto.E(proto.IO, "sync", wire.InodeName(u.ino), "all chunkservers of a chunk went down before it was synced: some data may be lost")
		}
	}
}
