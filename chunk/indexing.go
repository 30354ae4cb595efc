package chunk

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// A replica gets an index entry in the background, once it has been idle for a while. New and busy
// replicas have none, so writing them costs nothing extra, and a start reads their footers. Only
// the first change of an indexed replica waits for a sync of the index.
const (
	defaultIndexAfter = 30 * time.Second
	indexChecks       = 6       // of the backlog's size, per round
	indexBacklogLimit = 1 << 14 // with so many waiting, replicas are indexed as soon as they rest
	indexSlack        = 16      // times StoreOptions.Together: superseded records that are always tolerated
)

// indexState is a replica's relation to the index of its directory.
type indexState uint8

const (
	unindexed  indexState = iota // it has no entry, and gets none before its footer is written
	backlogged                   // it waits for an entry
	flushing                     // it gets an entry unless its footer changes first
	indexed                      // it may have an entry
)

// entry needs mu.
func (r *replica) entry() indexRecord {
	return indexRecord{r.id, r.version, uint32(r.length), r.flags}
}

// unindex revokes the replica's entry, if any. Needs mu for writing.
func (r *replica) unindex() {
	if r.indexing == indexed {
		r.folder.index.revoke(r.id)
	}
	r.indexing = unindexed
}

// reindex revokes the replica's entry, if any, and has it wait for a new one. Needs mu for writing.
func (r *replica) reindex() {
	if r.indexing != backlogged {
		r.unindex()
		r.indexing = backlogged
		r.folder.index.enqueue(r)
	}
}

// revokeBad has the next start read the file of a damaged replica, which an operator may have
// replaced by then. Needs mu.
func (r *replica) revokeBad() {
	if r.indexing == indexed {
		r.folder.index.revoke(r.id)
	}
}

func (x *indexFile) enqueue(r *replica) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.backlog == nil {
		x.backlog = map[*replica]struct{}{}
	}
	x.backlog[r] = struct{}{}
}

func (x *indexFile) backlogSize() int {
	x.mu.Lock()
	defer x.mu.Unlock()
	return len(x.backlog)
}

func (x *indexFile) takeBacklog() (backlog map[*replica]struct{}) {
	x.mu.Lock()
	defer x.mu.Unlock()
	backlog, x.backlog = x.backlog, nil
	return backlog
}

// maintainIndex keeps the index of a directory up to date until ctx ends.
func (s *Store) maintainIndex(ctx context.Context, f *folder, after time.Duration) {
	if after <= 0 {
		after = defaultIndexAfter
	}
	for check := 1; sleepUntil(ctx, time.Now().Add(after/indexChecks)); check++ {
		switch {
		case f.index.backlogSize() >= indexBacklogLimit && f.indexable():
			s.updateIndex(f, 0)
		case check%indexChecks == 0:
			s.rebuildIndex(ctx, f)
			s.updateIndex(f, after)
		}
		s.compactIndex(f)
	}
}

// indexable reports whether entries may be added. After a write-back error, the page cache may
// show footers that the disk does not have.
func (f *folder) indexable() bool {
	return f.prompt() == nil && f.saved() == nil && !f.isFull() && !f.syncfsFailed.Load()
}

// updateIndex adds entries for the replicas that have been idle for so long. That takes a sync of
// the filesystem, which a few are not worth. Calls for one directory must not overlap.
func (s *Store) updateIndex(f *folder, idle time.Duration) {
	x := f.index
	defer x.flush()
	var due []*replica
	for r := range x.takeBacklog() {
		if !r.mu.TryLock() {
			x.enqueue(r)
			continue
		}
		switch {
		case r.indexing != backlogged:
		case r.atRest() && !r.corrupt.Load() && !r.unconfirmed && time.Since(r.lastWrite) >= idle:
			r.indexing, due = flushing, append(due, r)
		default:
			x.enqueue(r)
		}
		r.mu.Unlock()
	}
	durable := len(due) >= s.together && f.indexable() && s.flushFooters(f)
	for _, r := range due {
		r.mu.Lock()
		switch {
		case r.indexing != flushing:
		case durable && !r.known():
			r.indexing = indexed
			x.add(r.entry())
		default:
			r.reindex()
		}
		r.mu.Unlock()
	}
}

// flushFooters makes sure that there is an index, and that all footers written so far are durable.
func (s *Store) flushFooters(f *folder) bool {
	file, _ := f.index.current()
	if file == nil {
		if err := f.index.rewrite(int64(s.layout())); err != nil {
			f.log.Warn("cannot create the index; the next start will be slow", "error", err)
		}
		if file, _ = f.index.current(); file == nil {
			return false
		}
	}
	// This descriptor has its own error state: a call on lockFile could hide an error from settle.
	err := disk.Flush(file)
	if now, _ := f.index.current(); err != nil && now == file && !isShortage(err) {
		f.syncfsFailed.Store(true)
		f.log.Warn("cannot sync the filesystem; no more chunks are indexed", "error", err)
	}
	return err == nil && !f.syncfsFailed.Load()
}

// compactIndex keeps the file in proportion to the number of replicas.
func (s *Store) compactIndex(f *folder) {
	file, h := f.index.current()
	if file == nil || h.records <= 2*f.replicas.Load()+int64(s.together)*indexSlack || !f.indexable() {
		return
	}
	if err := f.index.rewrite(int64(s.layout())); err != nil {
		f.index.discard(err) // or it would grow without bound
	}
}

// rebuildIndex puts all replicas of a directory into the backlog after its index was discarded.
func (s *Store) rebuildIndex(ctx context.Context, f *folder) {
	if !f.indexable() || !f.index.incomplete.Swap(false) {
		return
	}
	for _, r := range s.allReplicas() {
		if ctx.Err() != nil {
			return
		}
		if !r.isIn(f) {
			continue
		}
		r.mu.Lock()
		if r.state == whole && r.indexing == indexed {
			if _, err := r.confirm(); isShortage(err) {
				f.index.incomplete.Store(true)
			} else {
				r.reindex()
			}
		}
		r.mu.Unlock()
	}
}

// findConfirmed is find for a command that acts on a replica's version without opening its file.
func (s *Store) findConfirmed(id proto.ChunkID) *replica {
	r := s.find(id)
	if r != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		_, _ = r.confirm() // a full or failing disk must still be able to delete and replace
	}
	return r
}

var errIndexWrong = errors.New("a chunk file differs from its index entry")

// confirm compares a replica that was loaded from the index with its file, before its first use.
// They differ only if something else has changed the file. The file is then the truth, but may be
// an old copy, so the replica becomes unclean. Needs mu for writing.
func (r *replica) confirm() (changed bool, err error) {
	if !r.unconfirmed || r.state != whole || r.lost.Load() != nil {
		return false, nil
	}
	file, err := r.openRaw(os.O_RDONLY)
	if err != nil {
		return false, err
	}
	f, err := r.readFooter(file)
	_ = file.Close() // nothing was written
	if err != nil {
		return false, r.loseUnlessShortage(err)
	}
	r.unconfirmed, r.compact = false, f.compact
	if f.version == r.version && f.length == r.length && f.flags == r.flags {
		return false, nil
	}
	r.folder.log.Error(errIndexWrong.Error(), "chunk", r.id, "version", f.version, "indexed_version", r.version)
	r.folder.index.discard(errIndexWrong)
	r.activate()
	r.version, r.length, r.flags = f.version, f.length, f.flags
	r.unclean, r.gaps, r.torn = true, true, f.flags&flagWriting != 0
	r.store.changes.note(r.id, true)
	return true, r.doubtLocked()
}
