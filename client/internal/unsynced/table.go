package unsynced

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"slices"
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/proto"
)

const (
	trimBatch = 256 // chunks by which Trim goes below the limit
	parallel  = 64
)

// Chunk is a chunk at the location where it was written.
type Chunk struct {
	Inode proto.InodeID
	Index uint64
	chunkmap.Location

	serial uint64 // changes when it is written again
	record succession.Ref
}

// Table holds unsynced chunks. It is safe for concurrent use.
type Table struct {
	limit    int
	sync     func(context.Context, Chunk) error
	log      *slog.Logger
	trimming *semaphore.Weighted

	mu       sync.Mutex
	files    *simplelru.LRU[proto.InodeID, *file] // by time of the last write
	recalled map[proto.InodeID]bool               // a subset of files
	count    int
	serial   uint64
	failure  error // of a Trim

	records       *succession.Table // may be nil
	failureRecord succession.Ref
}

type file struct {
	chunks []Chunk // sorted by ID
	shared bool    // reflinks may hold its chunks, which then outlive it
}

// New returns a Table for limit chunks. sync makes one durable; after a transient error it stays.
func New(limit int, sync func(context.Context, Chunk) error, log *slog.Logger) *Table {
	t := &Table{limit: limit, sync: sync, log: log, trimming: semaphore.NewWeighted(1), recalled: map[proto.InodeID]bool{}}
	t.files, _ = simplelru.NewLRU[proto.InodeID, *file](math.MaxInt, nil) // never evicts; the size is valid
	return t
}

// Len returns the number of chunks.
func (t *Table) Len() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.count
}

func (f *file) search(id proto.ChunkID) (int, bool) {
	return slices.BinarySearchFunc(f.chunks, id, func(c Chunk, id proto.ChunkID) int { return cmp.Compare(c.Chunk, id) })
}

// Add records a chunk. If it is there with a version of another age, that version stays, so that
// the sync still reports the power loss.
func (t *Table) Add(c Chunk) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f, ok := t.files.Get(c.Inode)
	if !ok {
		f = &file{}
		t.files.Add(c.Inode, f)
	}
	k, found := f.search(c.Chunk)
	if !found {
		if c.record == 0 {
			c.record = t.addRecord(c)
		}
		f.chunks = slices.Insert(f.chunks, k, c)
		t.count++
	} else if f.chunks[k].Version.Age() == c.Version.Age() {
		c.record = f.chunks[k].record
		f.chunks[k] = c
	}
	t.serial++
	f.chunks[k].serial = t.serial
}

// Has reports whether a file has unsynced chunks.
func (t *Table) Has(ino proto.InodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.files.Contains(ino)
}

// Truncate forgets a file's chunks from index first on, unless they may be shared.
func (t *Table) Truncate(ino proto.InodeID, first uint64) {
	t.edit(ino, func(f *file) {
		f.chunks = slices.DeleteFunc(f.chunks, func(c Chunk) bool {
			gone := c.Index >= first && !f.shared
			if gone {
				t.records.Free(c.record)
			}
			return gone
		})
	})
}

// MarkShared records that a file's chunks may have been reflinked.
func (t *Table) MarkShared(ino proto.InodeID) {
	t.edit(ino, func(f *file) {
		f.shared = true
		for _, c := range f.chunks {
			t.records.Set(c.record, succession.UnsyncedShared, 1)
		}
	})
}

// MarkRecalled records that a file's lease has ended, so that the master may discard its chunks.
func (t *Table) MarkRecalled(ino proto.InodeID) {
	t.edit(ino, func(*file) { t.recalled[ino] = true })
}

// Recalled reports whether a file has unsynced chunks and is marked, and whether some file is.
func (t *Table) Recalled(ino proto.InodeID) (this, some bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.recalled[ino], len(t.recalled) > 0
}

// SyncFile syncs the chunks of one file.
func (t *Table) SyncFile(ctx context.Context, ino proto.InodeID) error {
	var chunks []Chunk
	t.edit(ino, func(f *file) { chunks = slices.Clone(f.chunks) })
	return t.syncEach(ctx, chunks, t.remove)
}

// SyncAll syncs all chunks. It also reports a failure of Trim, once.
func (t *Table) SyncAll(ctx context.Context) error {
	err := t.syncEach(ctx, t.oldest(0, 0), t.remove)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.records.Free(t.failureRecord)
	err, t.failure, t.failureRecord = cmp.Or(t.failure, err), nil, 0
	return err
}

// Trim syncs the oldest chunks if the table exceeds its limit, and removes them even on failure.
func (t *Table) Trim(ctx context.Context) {
	t.mu.Lock()
	full := t.count > t.limit
	t.mu.Unlock()
	if !full || t.trimming.Acquire(ctx, 1) != nil {
		return
	}
	defer t.trimming.Release(1)
	oldest := t.oldest(t.limit, t.limit-trimBatch)
	if err := t.syncEach(ctx, oldest, func(Chunk) {}); err != nil {
		t.mu.Lock()
		if t.failure = err; t.failureRecord == 0 { // one error stands for all
			t.failureRecord = t.records.Add(uint64(proto.RootInode), 0, 0)
		}
		t.mu.Unlock()
	}
	for _, c := range oldest {
		t.remove(c)
	}
}

// edit calls fn if the file has unsynced chunks.
func (t *Table) edit(ino proto.InodeID, fn func(*file)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f, ok := t.files.Peek(ino)
	if !ok {
		return
	}
	t.count -= len(f.chunks)
	fn(f)
	if t.count += len(f.chunks); len(f.chunks) == 0 {
		t.files.Remove(ino)
		delete(t.recalled, ino)
	}
}

// remove forgets a chunk unless it was written again.
func (t *Table) remove(c Chunk) {
	t.edit(c.Inode, func(f *file) {
		if k, found := f.search(c.Chunk); found && f.chunks[k].serial == c.serial {
			t.records.Free(f.chunks[k].record)
			f.chunks = slices.Delete(f.chunks, k, k+1)
		}
	})
}

// oldest lists the chunks of the oldest files so that at most keep are left, if there are more than
// limit.
func (t *Table) oldest(limit, keep int) (chunks []Chunk) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.count <= limit {
		return nil
	}
	for _, f := range t.files.Values() {
		if chunks = append(chunks, f.chunks...); len(chunks) >= t.count-keep {
			break
		}
	}
	return chunks
}

// syncEach calls done for each chunk that is durable or lost for good. After a timeout it starts
// no more syncs, each of which might take as long again.
func (t *Table) syncEach(ctx context.Context, chunks []Chunk, done func(Chunk)) error {
	if len(chunks) == 0 {
		return nil
	}
	group, running := errgroup.WithContext(ctx)
	group.SetLimit(parallel)
	lost := make([]error, len(chunks))
	for k, c := range chunks {
		group.Go(func() error {
			if running.Err() != nil {
				return wire.Interrupted(running, "sync")
			}
			err := t.sync(ctx, c)
			if wire.Transient(err) {
				return err
			}
			if lost[k] = err; err != nil {
				t.log.Error("data of a closed file could not be synced", "inode", uint64(c.Inode), "error", err)
			}
			done(c)
			return nil
		})
	}
	err := group.Wait()
	return cmp.Or(cmp.Or(lost...), err)
}
