package treesync

import (
	"context"
	"maps"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/distrifs/distrifs/proto"
)

// Position says what is durable of a Transfer. Each rewritten file and each added name is a step.
type Position struct {
	Steps      uint64            // so many are complete, except those below
	Unfinished map[uint64]uint64 // the offset up to which their data is
}

// ledger numbers the steps of a Transfer and saves its Position. A nil one does nothing.
type ledger struct {
	t       *Transfer
	window  *window
	stop    chan struct{}
	stopped chan struct{}
	once    sync.Once
	// A sync fails on a lost chunk of any open file. A step that may have one holds a unit of this, and
	// a save takes them all, before saving.
	syncing   *semaphore.Weighted
	saving    chan struct{} // held as a lock across a save
	void      bool          // under saving: no position is valid any more
	abandoned bool          // likewise

	idleSave time.Duration // what the last save without data in its way took; only for saveInTime

	mu      sync.Mutex
	next    uint64
	now     Position // of completed work, which a sync makes durable
	changed bool     // since the last save
	ended   bool     // some step has, since then; only those leave anything unsynced
}

// step belongs to one goroutine at a time.
type step struct {
	ledger *ledger
	number uint64
	done   bool  // by an earlier attempt
	offset int64 // that an earlier attempt has reached

	held      int64 // bytes of the window
	heldSince time.Time

	shared []sharedRange // in order
	origin *origin       // nil: no later step reflinks from its file
}

// newLedger saves positions in the background until halt, and reports a failure to fail.
func newLedger(ctx context.Context, t *Transfer, fail func(error)) *ledger {
	l := &ledger{t: t, window: newWindow(2 * t.SaveEvery), stop: make(chan struct{}), stopped: make(chan struct{}), saving: make(chan struct{}, 1)}
	l.syncing, l.now.Unfinished = semaphore.NewWeighted(workers), map[uint64]uint64{}
	if t.Resume != nil {
		l.now.Steps = t.Resume.Steps
		maps.Copy(l.now.Unfinished, t.Resume.Unfinished)
	}
	go func() {
		defer close(l.stopped)
		for skipped := false; ; {
			select {
			case <-l.stop:
				return
			case <-time.After(t.SaveEvery):
			}
			changed, ended := l.unsaved()
			allowed := t.SaveEvery
			if skipped && ended { // a save that had to wait for its first file is overdue already
				allowed = 0
			}
			skipped = !changed
			if err := l.saveInTime(ctx, allowed); err != nil {
				fail(err)
				return
			}
		}
	}()
	return l
}

func (l *ledger) unsaved() (changed, ended bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.changed, l.ended
}

func (l *ledger) begin() *step {
	if l == nil {
		return &step{}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	st := &step{ledger: l, number: l.next}
	if l.next++; l.next > l.now.Steps {
		l.now.Steps, l.now.Unfinished[st.number] = l.next, 0
	}
	offset, unfinished := l.now.Unfinished[st.number]
	st.done, st.offset = !unfinished, int64(offset)
	return st
}

// hold notes that the step has taken n bytes of the window.
func (st *step) hold(n int) {
	if st.held == 0 {
		st.heldSince = time.Now()
	}
	st.held += int64(n)
}

func (st *step) release(synced bool) {
	if st.held > 0 {
		st.ledger.window.release(st.held, time.Since(st.heldSince), synced)
		st.held = 0
	}
}

// reach records that the step's data is durable up to an offset.
func (st *step) reach(offset int64) {
	st.release(true)
	l := st.ledger
	l.mu.Lock()
	defer l.mu.Unlock()
	l.now.Unfinished[st.number], l.changed = uint64(offset), true
}

// end completes the step unless it has failed with err, which it returns.
func (st *step) end(err error) error {
	st.release(false)
	if l := st.ledger; l != nil && err == nil && !st.done {
		l.mu.Lock()
		delete(l.now.Unfinished, st.number)
		l.changed, l.ended = true, true
		l.mu.Unlock()
	}
	if st.origin != nil && err == nil { // only now, so that a position with a copy syncs the origin too
		close(st.origin.complete)
	}
	return err
}

// save never follows a failed one, because a sync reports a loss only once (L9).
func (l *ledger) save(ctx context.Context) error {
	if err := l.syncing.Acquire(ctx, workers); err != nil {
		return err
	}
	synced := sync.OnceFunc(func() { l.syncing.Release(workers) })
	defer synced()
	l.saving <- struct{}{}
	defer func() { <-l.saving }()
	l.mu.Lock()
	at, changed, ended := Position{l.now.Steps, maps.Clone(l.now.Unfinished)}, l.changed, l.ended
	l.changed, l.ended = false, false
	l.mu.Unlock()
	if l.void || !changed {
		return nil
	}
	var err error
	if ended {
		err = l.t.Target.Client.Sync(ctx)
	}
	if synced(); err == nil {
		err = l.t.Save(ctx, &at)
	}
	l.void = err != nil
	return err
}

// saveInTime holds back new data once a save is overdue, because each of its syncs queues behind the
// data on a slow link. A second save then covers what has arrived meanwhile.
func (l *ledger) saveInTime(ctx context.Context, allowed time.Duration) error {
	paused := make(chan struct{})
	overdue := time.AfterFunc(allowed+min(2*l.idleSave, maxPeriod), func() {
		l.window.pause(true)
		close(paused)
	})
	err := l.save(ctx)
	if overdue.Stop() {
		return err
	}
	<-paused
	defer l.window.pause(false)
	if began := time.Now(); err == nil {
		err = l.save(ctx)
		l.idleSave = time.Since(began)
	}
	return err
}

// halt ends the saving in the background.
func (l *ledger) halt() {
	l.once.Do(func() { close(l.stop) })
	<-l.stopped
}

// close saves the last position. ctx has ended if an earlier save has failed.
func (l *ledger) close(ctx context.Context) error {
	if l == nil {
		return nil
	}
	if l.halt(); ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return l.save(ctx)
}

// abandon saves that the Transfer cannot be resumed.
func (l *ledger) abandon(ctx context.Context) error {
	if l == nil {
		return nil
	}
	l.saving <- struct{}{}
	defer func() { <-l.saving }()
	if l.abandoned {
		return nil
	}
	l.void, l.abandoned = true, true
	l.mu.Lock()
	l.now.Steps = l.next // later steps get other numbers now
	l.mu.Unlock()
	return l.t.Save(ctx, nil)
}

func (s *syncer) resumes() bool { return s.remote != nil && s.remote.Resume != nil }

// leftover returns the inode to which an earlier attempt has given a name, or 0.
func (s *syncer) leftover(ctx context.Context, at entry) (proto.InodeID, error) {
	if !s.resumes() || s.fresh[at.dir] {
		return 0, nil
	}
	found, err := s.c.Lookup(ctx, root, at.dir, at.name)
	if proto.KindOf(err) == proto.NotFound || found.Inode.InSnapshot() { // the latter is no entry
		return 0, nil
	}
	return found.Inode, err
}

// findStale notes the removed names that earlier attempts have left, and follows those that are parked.
func (s *syncer) findStale(ctx context.Context, removed []*staleName) error {
	if s.resumes() {
		err := each(ctx, removed, func(ctx context.Context, n *staleName) error {
			for _, at := range []entry{n.entry, s.aside(n.entry)} {
				if n.dir == 0 || n.inode == 0 {
					break
				}
				if found, err := s.leftover(ctx, at); err != nil || found == n.inode {
					n.entry = at
					return about(n.path, err)
				}
			}
			n.gone = true
			return nil
		})
		if err != nil {
			return err
		}
	}
	for _, n := range removed {
		if !n.gone {
			s.stale.add(n)
		}
	}
	return nil
}
