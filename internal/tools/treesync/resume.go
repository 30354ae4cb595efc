package treesync

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/distrifs/distrifs/proto"
)

// Position says what is durable of a Transfer. Each rewritten file and each added name is a step.
type Position struct {
	Steps      uint64            // so many are complete, except those below
	Unfinished map[uint64]uint64 // the offset up to which their data is
}

// ledger numbers the steps of a Transfer and saves its Position. A nil one does nothing.
type ledger struct {
	t         *Transfer
	stop      chan struct{}
	stopped   chan struct{}
	once      sync.Once
	saving    chan struct{} // held as a lock across a save
	void      bool          // under saving: no position is valid any more
	abandoned bool          // likewise

	mu      sync.Mutex
	next    uint64
	now     Position // of completed work, which a sync makes durable
	changed bool     // since the last save
}

// step belongs to one goroutine at a time.
type step struct {
	ledger *ledger
	number uint64
	done   bool  // by an earlier attempt
	offset int64 // that an earlier attempt has reached
}

// newLedger saves positions in the background until halt, and reports a failure to fail.
func newLedger(ctx context.Context, t *Transfer, fail func(error)) *ledger {
	l := &ledger{t: t, stop: make(chan struct{}), stopped: make(chan struct{}), saving: make(chan struct{}, 1)}
	l.now.Unfinished = map[uint64]uint64{}
	if t.Resume != nil {
		l.now.Steps = t.Resume.Steps
		maps.Copy(l.now.Unfinished, t.Resume.Unfinished)
	}
	go func() {
		defer close(l.stopped)
		for {
			select {
			case <-l.stop:
				return
			case <-time.After(t.SaveEvery):
			}
			if err := l.save(ctx); err != nil {
				fail(err)
				return
			}
		}
	}()
	return l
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

// reach records that the step's data is durable up to an offset.
func (st *step) reach(offset int64) {
	l := st.ledger
	l.mu.Lock()
	defer l.mu.Unlock()
	l.now.Unfinished[st.number], l.changed = uint64(offset), true
}

// end completes the step unless it has failed with err, which it returns.
func (st *step) end(err error) error {
	if l := st.ledger; l != nil && err == nil && !st.done {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.now.Unfinished, st.number)
		l.changed = true
	}
	return err
}

// save never follows a failed one, because a sync reports a loss only once (L9).
func (l *ledger) save(ctx context.Context) error {
	l.saving <- struct{}{}
	defer func() { <-l.saving }()
	l.mu.Lock()
	at, changed := Position{l.now.Steps, maps.Clone(l.now.Unfinished)}, l.changed
	l.changed = false
	l.mu.Unlock()
	if l.void || !changed {
		return nil
	}
	err := l.t.Target.Client.Sync(ctx)
	if err == nil {
		err = l.t.Save(ctx, &at)
	}
	l.void = err != nil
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

// findStale reports whether earlier attempts have left a stale name, and follows it if it is parked.
func (s *syncer) findStale(ctx context.Context, n *staleName) (remains bool, err error) {
	if !s.resumes() {
		return true, nil
	}
	if n.dir == 0 || n.inode == 0 {
		return false, nil
	}
	for _, at := range []entry{n.entry, s.aside(n.entry)} {
		if found, err := s.leftover(ctx, at); err != nil || found == n.inode {
			n.entry = at
			return true, err
		}
	}
	return false, nil
}
