package openfile

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto/pb"
)

// Another mount's kernel ends copy_file_range(2) at the size that it knows. So if another mount has a file
// open, a sync, close, unlock, truncation or allocation ends by pushing the size to it. That mount may
// need a lease to take the size, so the caller holds no pin and no token.

// watch is what other mounts know of a file's size. Inode.mu guards it.
type watch struct {
	changes   uint64 // that this client has made while another mount had the file open; 0: none has
	inherited uint64 // of those, which a predecessor may have made
	pushed    int64  // they know this size
}

// noteWatch follows a change that the master has or that is queued. i.mu is held.
func (i *Inode) noteWatch() {
	if i.Cache.TakeWatched(i.id) {
		i.watch.changes++
	}
}

// mayPush reports whether a flush may have to be followed by a push. i.mu is held.
func (i *Inode) mayPush() bool {
	dirty := i.isDirty()
	if dirty {
		i.noteWatch()
	}
	return i.size() > i.watch.pushed && (i.watch.changes > 0 || dirty && !i.Cache.HoldsExclusive(i.id))
}

// PushSize waits until other mounts know the size, if this client has changed it.
func (h *Handle) PushSize(ctx context.Context) error { return h.ino.pushSize(ctx) }

func (i *Inode) pushSize(ctx context.Context) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	size, changes := i.size(), i.watch.changes
	if changes == 0 || i.lost != nil || size <= i.watch.pushed && !i.attrAt.IsZero() {
		return nil
	}
	var reply *pb.PushSizeReply
	var err error
	unwatched := i.Cache.BeginPush(i.id)
	i.unlocked(func() { reply, err = i.Session.PushSize(ctx, i.id, uint64(size)) })
	if wire.Transient(err) { // with any other error, the file is gone or the master is of release 0.5.0
		return err
	}
	i.watch.pushed = min(max(i.watch.pushed, int64(reply.GetSize())), i.size())
	if !reply.GetWatched() && changes == i.watch.changes {
		i.watch.changes, i.watch.inherited = 0, 0
		unwatched()
	}
	return nil
}

// pushClosed is pushSize for close(2), which needs no master unless this client has changed the file. A
// forked child closes all descriptors, also during an outage.
func (i *Inode) pushClosed(ctx context.Context) error {
	i.mu.Lock()
	changed := i.watch.changes > i.watch.inherited
	if i.mu.Unlock(); !changed {
		return nil
	}
	return i.pushSize(ctx)
}

const truncationPatience = time.Second

// pushTruncated is pushSize after a truncation. Until that returns, a kernel writes no page back, so it
// does not wait for a mount that waits for such a recall. Another mount of this host may also wait for a
// thread that sleeps for such a page, which nothing shows. A push that has not succeeded stays due.
func (i *Inode) pushTruncated(ctx context.Context) {
	i.mu.Lock()
	due := i.watch.changes > 0
	if i.mu.Unlock(); !due {
		return
	}
	waiting, done := context.WithCancel(ctx)
	defer done()
	if sizes := i.table.cfg.Session.Sizes(); sizes != nil && sizes.HasPages(i.id) {
		defer time.AfterFunc(truncationPatience, done).Stop()
	}
	i = i.table.Acquire(i.id)
	i.Go(func() {
		defer done()
		defer i.Release()
		_ = i.pushSize(i.Background)
	})
	i.Cache.AwaitDirtyRecall(waiting, i.id)
}

// BeforeUnlock commits and pushes the size if that may be due, even if the locks are delegated. After
// an error the push stays due.
func (h *Handle) BeforeUnlock(ctx context.Context) error {
	i := h.ino
	i.mu.Lock()
	due := i.mayPush()
	if i.mu.Unlock(); !due {
		return nil
	}
	if err := i.flush(ctx, commit.Flush); err != nil {
		return err
	}
	return i.pushSize(ctx)
}

// PullSizes gives this mount's kernel the sizes of all open files, because no push reaches a session that
// has expired.
func (t *Table) PullSizes() {
	sizes := t.cfg.Session.Sizes()
	if sizes == nil {
		return
	}
	syncx.Each(t.acquireAll(func(i *Inode) bool { return len(i.handles) > 0 }), commitParallel, func(_ int, i *Inode) {
		defer i.Release()
		if attr, err := i.getAttr(i.Background); err == nil {
			sizes.RaiseSize(i.Background, i.id, attr.Size, attr.Change)
		}
	})
}
