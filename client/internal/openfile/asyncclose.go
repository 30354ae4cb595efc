package openfile

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/lazyctx"
	"github.com/distrifs/distrifs/internal/waits"
	"github.com/distrifs/distrifs/proto"
)

// After an asynchronous close, the data is dirty under the exclusive lease as that of an open file is,
// so recalls and syncs find it. Only its errors need another home: they stay with the inode.

const (
	// maxPendingCloses is below the number of background requests at which the kernel stops reading ahead.
	maxPendingCloses = 64
	// lateErrorWindow is how long the master is told of late errors.
	lateErrorWindow = time.Hour
)

// asyncCloses tracks the closes that did not wait. Its mutex is a leaf.
type asyncCloses struct {
	used atomic.Bool

	mu       sync.Mutex
	pending  map[chan struct{}]struct{} // each is closed when its data is committed or has failed
	failed   uint32                     // files, since the last quiet lateErrorWindow
	failedAt time.Time
}

// begin returns nil if too many are pending.
func (a *asyncCloses) begin() (end func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.pending) == maxPendingCloses {
		return nil
	}
	a.used.Store(true)
	done := make(chan struct{})
	a.pending[done] = struct{}{}
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		delete(a.pending, done)
		close(done)
	}
}

// countFailed adds so many files, and returns the recent total.
func (a *asyncCloses) countFailed(more uint32) uint32 {
	a.mu.Lock()
	defer a.mu.Unlock()
	if time.Since(a.failedAt) > lateErrorWindow {
		a.failed = 0
	}
	if a.failed += more; more > 0 {
		a.failedAt = time.Now()
	}
	return a.failed
}

// StartFlush is FlushFor without the wait. It returns false if the caller must use that instead:
// there is an error to report, no lease makes the data visible, space for it is not assured, it
// replaces the file's old content, other mounts need its size, or a bound is reached.
func (h *Handle) StartFlush() bool {
	i := h.ino
	if !i.Cache.HoldsExclusive(i.id) || !i.Queue.HasRoomForLosses() {
		return false
	}
	end := i.table.closes.begin()
	if end == nil {
		return false
	}
	i.mu.Lock()
	ok, dirty := !h.owesError() && len(h.locks.unreported) == 0 && !i.isSaving() && !i.mayPush() && i.hasHeadroom(), i.isDirty()
	if h.async = h.async || ok; ok && dirty {
		i.closing.Add(1)
	}
	if i.mu.Unlock(); !ok || !dirty {
		end()
		return ok
	}
	i = i.table.Acquire(i.id)
	i.Go(func() {
		defer end()
		defer i.Release()
		defer i.closing.Add(-1)
		_ = i.flush(i.Background, commit.Flush) // fails only when the client closes
	})
	return true
}

// AwaitCloses waits until the data of all asynchronous closes so far is committed or has failed.
func (t *Table) AwaitCloses(ctx context.Context) error {
	t.closes.mu.Lock()
	pending := slices.Collect(maps.Keys(t.closes.pending))
	t.closes.mu.Unlock()
	for _, done := range pending {
		wait := waits.Begin(ctx, waits.AnotherCall)
		err := lazyctx.Wait(ctx, done)
		if wait.End(); err != nil {
			return wire.Interrupted(ctx, "wait for closed files")
		}
	}
	return nil
}

// FailClosed records a late error: a file has lost data after its close has returned. Until a sync
// has reported that, the file gets no new name.
func (t *Table) FailClosed(id proto.InodeID, err error) {
	if t.cfg.Queue.LoseData(id, err) {
		t.closes.countFailed(1)
		t.cfg.Logger.Error("a file has lost data after its close returned", "inode", uint64(id), "error", err)
	}
}

// LostCommit implements writeback.Files.
func (t *Table) LostCommit(id proto.InodeID, err error) {
	if t.closes.used.Load() {
		t.FailClosed(id, err)
	}
}

// FailedCloses counts the files with recent late errors.
func (t *Table) FailedCloses() uint32 { return t.closes.countFailed(0) }
