package openfile

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/budget"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/client/internal/datacache"
	"github.com/distrifs/distrifs/client/internal/readahead"
	"github.com/distrifs/distrifs/client/internal/retry"
	"github.com/distrifs/distrifs/client/internal/unsynced"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/client/internal/writeback"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/internal/waits"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A program may write to a file for days without syncing or closing it. Uncommitted data is lost if
// this client dies, so it is committed periodically.
const (
	commitInterval = 2500 * time.Millisecond
	commitParallel = 16
	commitTimeout  = 30 * time.Second // at most half the I/O timeout; then the next round retries
)

// Table holds the open files and directories of a client. It is safe for concurrent use.
type Table struct {
	cfg        Config
	dirty      *budget.Pool
	prefetched *readahead.Table
	predictor  *readahead.Predictor
	unsynced   *unsynced.Table
	reports    syncReports
	closes     asyncCloses
	recent     recentWrites // the space that they take
	drained    recentWrites // their bytes
	retained   *datacache.Cache

	// singleWrites says that the last file flushed was written with one call and not synced.
	singleWrites atomic.Bool
	closing      atomic.Bool
	failures     atomic.Uint64               // of all files
	lastFailure  atomic.Pointer[waits.Cause] // of any file; see Inode.noteFailure
	observer     atomic.Pointer[FlushObserver]

	mu     sync.RWMutex
	inodes map[proto.InodeID]*Inode
	dirs   map[proto.InodeID]int // open count
	closed []closedCopy          // the oldest first
}

// New returns an empty Table. The caller must run CommitPeriodically.
func New(cfg Config) *Table {
	t := &Table{
		cfg: cfg, dirty: budget.New(max(cfg.WriteBuffer, cfg.MaxWriteBuffer)),
		prefetched: readahead.NewTable(cfg.ReadBuffer, cfg.Go), predictor: readahead.NewPredictor(cfg.Cache),
		retained: datacache.New(cfg.ReadBuffer / retainedShare),
		inodes:   map[proto.InodeID]*Inode{}, dirs: map[proto.InodeID]int{},
	}
	t.dirty.SetTarget(cfg.WriteBuffer)
	t.recent.origin, t.drained.origin = time.Now(), time.Now()
	t.closes.pending = map[chan struct{}]struct{}{}
	t.unsynced = unsynced.New(maxUnsynced, t.syncReleased, cfg.Logger)
	return t
}

// Buffered returns the bytes of memory that dirty data, and prefetched or retained data, occupy.
func (t *Table) Buffered() (dirty, prefetched int64) {
	return t.dirty.Used(), t.prefetched.Used() + t.retained.Used()
}

// Acquire finds or creates the state of an inode. The caller must Release it.
func (t *Table) Acquire(id proto.InodeID) *Inode {
	t.mu.Lock()
	defer t.mu.Unlock()
	i := t.inodes[id]
	if i == nil {
		i = newInode(t, id)
		t.inodes[id] = i
	}
	i.refs++
	return i
}

// Release ends an Acquire. The last one drops the state, including data that could not be written
// and has been reported, and closes the inode at the master.
func (i *Inode) Release() {
	t := i.table
	t.mu.Lock()
	defer t.mu.Unlock()
	if i.refs--; i.refs > 0 {
		return
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.growth.Marked {
		return // the periodic commit tells the master the size, and then releases the inode
	}
	for _, st := range i.streams {
		st.releaseUnsynced() // its worker would do so only later, and a sync could come in between
	}
	if i.emptied && i.exposed { // no chunk reminds SyncClosed of this file
		t.reports.add(i.id, commit.Synced{})
	}
	i.closeCopy()
	i.discardDirty()
	i.dropPrefetched()
	delete(t.inodes, i.id)
	t.cfg.Replicas.Forget(i.id)
	if t.dirs[i.id] == 0 {
		t.cfg.Session.Closed(i.id)
	}
	if t.cfg.Atimes.Unreported(i.id) {
		t.cfg.Session.ScheduleRelease()
	}
}

// find returns the state of an inode without holding it, or nil.
func (t *Table) find(id proto.InodeID) *Inode {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.inodes[id]
}

// update calls fn with the inode's mutex held, if the inode has state.
func (t *Table) update(id proto.InodeID, fn func(*Inode)) {
	if i := t.find(id); i != nil {
		i.mu.Lock()
		defer i.mu.Unlock()
		fn(i)
	}
}

// acquireAll acquires the inodes that want selects. It is called with their mutex held.
func (t *Table) acquireAll(want func(*Inode) bool) (held []*Inode) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, i := range t.inodes {
		i.mu.Lock()
		if want(i) {
			i.refs++
			held = append(held, i)
		}
		i.mu.Unlock()
	}
	return held
}

// HasHandles reports whether a file is open, rather than only in use by some call.
func (t *Table) HasHandles(id proto.InodeID) (open bool) {
	t.update(id, func(i *Inode) { open = len(i.handles) > 0 })
	return open
}

// InUse reports whether an inode has state or is an open directory.
func (t *Table) InUse(id proto.InodeID) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.inodes[id] != nil || t.dirs[id] > 0
}

// OpenDir counts an open of a directory, before the session does.
func (t *Table) OpenDir(id proto.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dirs[id]++
}

// CloseDir ends an OpenDir. The last one closes the directory at the master.
func (t *Table) CloseDir(id proto.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.dirs[id]--; t.dirs[id] == 0 {
		delete(t.dirs, id)
		t.cfg.Session.Closed(id)
	}
}

// Dirs lists the open directories.
func (t *Table) Dirs() []proto.InodeID {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return slices.Collect(maps.Keys(t.dirs))
}

// Merge takes in attributes from the master and returns them with this client's dirty data added.
// If a commit has overtaken them, it returns the newer ones.
func (t *Table) Merge(attr fstypes.Attr) fstypes.Attr {
	t.update(attr.Inode, func(i *Inode) {
		i.absorb(attr, false)
		attr = i.overlay(i.attr)
	})
	return attr
}

// TakeLease takes in a reply that may grant a lease. admit caches the attributes, and marks them if
// the grant holds. chunk may be nil.
func (t *Table) TakeLease(attr fstypes.Attr, chunk *pb.ChunkLocation, admit func(*fstypes.Attr)) {
	t.Merge(attr)                 // before any writer relies on the lease
	stamp := t.cfg.Chunks.Stamp() // from here on, its recall invalidates the location
	admit(&attr)
	if t.Merge(attr); fstypes.LeaseOf(&attr) != nil && chunk != nil {
		t.cfg.Chunks.FillAsOf(attr.Change, stamp, attr.Inode, chunk.Index, chunkmap.FromWire(chunk))
	}
}

// Among returns the attributes of those inodes that have state, so that Merge may change them.
func (t *Table) Among(attrs iter.Seq[*fstypes.Attr]) (open []*fstypes.Attr) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if len(t.inodes) == 0 {
		return nil
	}
	for attr := range attrs {
		if t.inodes[attr.Inode] != nil {
			open = append(open, attr)
		}
	}
	return open
}

// MergeOwn is Merge for the result of this client's own mutation. mark is its place in the
// write-back queue, or zero if the master has applied it.
func (t *Table) MergeOwn(attr fstypes.Attr, mark writeback.Mark) fstypes.Attr {
	i := t.find(attr.Inode)
	if i == nil {
		t.cfg.Chunks.ObserveOwn(attr.Inode, attr.Change)
		return attr
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.absorbOwn(attr, mark)
	return i.overlay(i.attr)
}

// MergeCached is Merge for attributes from the metadata cache.
func (t *Table) MergeCached(attr fstypes.Attr) fstypes.Attr {
	t.update(attr.Inode, func(i *Inode) {
		sameLease := i.lease == fstypes.LeaseOf(&attr) // between two leases others may have written
		if i.attrAt.IsZero() || i.attr.Change < attr.Change || !sameLease {
			i.absorb(attr, sameLease)
		}
		if i.attr.Change > attr.Change {
			attr = i.attr
		}
		attr = i.overlay(attr)
	})
	return attr
}

// WriteBack writes and commits a file's dirty data, retrying until that is done or has failed for
// good. Failures are reported through the file's handles.
func (t *Table) WriteBack(id proto.InodeID) {
	t.mu.Lock()
	i := t.inodes[id]
	if i != nil {
		i.refs++
	}
	t.mu.Unlock()
	if i == nil {
		return
	}
	defer i.Release()
	for delays := retry.Backoff(); ; {
		err := i.flush(t.cfg.Background, commit.Flush)
		i.mu.Lock()
		done := i.lost != nil || !i.isDirty()
		i.ownChunks = nil // a snapshot may follow
		i.mu.Unlock()
		if done || delays.Wait(t.cfg.Background) != nil {
			return
		}
		t.cfg.Logger.Warn("write-back for another client is incomplete; retrying", "inode", uint64(id), "error", err)
	}
}

// Relocate invalidates the locations of a file's chunks, which other clients may now change.
func (t *Table) Relocate(id proto.InodeID) {
	t.cfg.Chunks.Invalidate(id, 0, chunkmap.End)
	t.update(id, func(i *Inode) {
		i.recalled = i.recalled || i.anyStream((*stream).isUnsynced)
		i.doubtStreams()
	})
	t.unsynced.MarkRecalled(id)
}

// Deleted reports that a file is gone, so that its chunks need no sync. It takes only a leaf lock.
func (t *Table) Deleted(id proto.InodeID) { t.unsynced.Truncate(id, 0) }

// Sync syncs the data of all open files. It continues after a failure and returns the first, which
// the file's handles report too.
func (t *Table) Sync(ctx context.Context) error {
	open := t.acquireAll(func(i *Inode) bool { return len(i.handles)+len(i.streams) > 0 })
	errs := make([]error, len(open))
	syncx.Each(open, commitParallel, func(k int, i *Inode) { // each waits for a busy link anew
		defer i.Release()
		failures := i.failureCount()
		if errs[k] = cmp.Or(i.flush(ctx, commit.Sync), i.failureSince(failures)); errs[k] == nil {
			errs[k] = i.pushSize(ctx)
		}
	})
	return cmp.Or(errs...)
}

// Failures counts the write errors so far.
func (t *Table) Failures() uint64 { return t.failures.Load() }

// SyncClosed syncs the data that closed files left unsynced.
func (t *Table) SyncClosed(ctx context.Context) error {
	err := t.unsynced.SyncAll(ctx)
	if wire.Transient(err) {
		return err
	}
	return cmp.Or(err, t.reportAllSyncs(ctx, 0))
}

// CloseAll closes the handles that the application left open, and returns the first error. Later
// syncs of closed files wait only briefly for a cluster that is down.
func (t *Table) CloseAll() error {
	t.closing.Store(true)
	var open []*Handle
	t.acquireAll(func(i *Inode) bool {
		open = slices.AppendSeq(open, maps.Keys(i.handles))
		return false
	})
	errs := make([]error, len(open))
	syncx.Each(open, max(len(open), 1), func(k int, h *Handle) { // a dead chain holds up no other file
		if err := h.Close(); proto.KindOf(err) != proto.BadHandle {
			errs[k] = err
		}
	})
	return cmp.Or(errs...)
}

// CommitPeriodically commits the files that have been dirty for a whole interval, until the
// background context ends.
func (t *Table) CommitPeriodically() {
	for syncx.Sleep(t.cfg.Background, commitInterval) == nil {
		t.commitDue()
		t.mu.Lock()
		t.expireCopies()
		t.mu.Unlock()
	}
}

func (t *Table) commitDue() {
	due := t.acquireAll(func(i *Inode) bool {
		before := i.wasDirty
		i.wasDirty = i.lost == nil && i.isDirty()
		return before && i.wasDirty || i.refs == 0
	})
	if len(due) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(t.cfg.Background, min(commitTimeout, t.cfg.IOTimeout/2))
	defer cancel()
	syncx.Each(due, commitParallel, func(_ int, i *Inode) {
		defer i.Release()
		_ = i.writeOut(ctx, commit.Flush) // fails only by timeout; the next round retries
	})
}

// DirtyBytes returns how much of the write buffer is in use.
func (t *Table) DirtyBytes() int64 { return t.dirty.Used() }

// Unsaved measures what is left to save: the dirty bytes, the files and the unsynced chunks.
func (t *Table) Unsaved() []int64 {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return []int64{t.dirty.Used(), int64(len(t.inodes)), int64(t.unsynced.Len())}
}
