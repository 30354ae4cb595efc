package meta

import (
	"context"
	"io"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/backup"
	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/feature"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
)

const (
	// beginTimeout is how long a leader may take to begin its term before it lets another try, in
	// addition to what beginSyncs would take for any member.
	beginTimeout = 3 * time.Second
	beginSyncs   = 12
	// handoverWait bounds how long a stopping leader waits for its successor.
	handoverWait = time.Second
	// stopGrace bounds how long a stopping master waits for peers that do not read what it sends.
	stopGrace = 5 * time.Second
)

// lead begins a term whenever this master becomes the leader, and ends it with the leadership.
func (m *Master) lead(ctx context.Context) {
	defer m.endTerm()
	for ctx.Err() == nil {
		if t, _ := m.currentTerm(); t != nil {
			select {
			case <-t.store.Leadership().Done():
				// A handler may be stuck on a peer that does not read. That must not hold up the
				// next term, and it can neither propose nor reply any more.
				if t := m.detachTerm(); t != nil {
					event.NoLongerLeading(m.cfg.Logger)
					m.tasks.Go(func(context.Context) { t.close() })
				}
			case <-ctx.Done():
			}
		} else if err := m.beginTerm(); err != nil && ctx.Err() == nil {
			m.fail(err)
			return
		}
	}
}

// beginTerm waits for the leadership and starts serving in a new epoch. If the leadership is lost
// meanwhile, there is no term and no error. Any previous term must have been detached.
func (m *Master) beginTerm() error {
	st, err := m.store.Lead(m.tasks.Context())
	if err != nil {
		return err
	}
	watchdog := time.AfterFunc(beginTimeout+beginSyncs*m.node.View().QuorumSync(), func() { m.node.HandOver(0) })
	defer watchdog.Stop()
	if !m.awaitUpgradedMasters(st) {
		return nil
	}
	t, err := newTerm(st, &m.cfg, process{m.schedule, m.ownAddress, m.hardToReach, m.security, &m.events, &m.day, func() bool { return m.witnesses() > 0 }})
	if err != nil {
		if st.Leadership().Confirm() {
			return err
		}
		return nil
	}
	m.swapTerm(t)
	return nil
}

// awaitUpgradedMasters waits until no running master is too old for a term of this release. It
// reports false if the leadership ends first.
func (m *Master) awaitUpgradedMasters(st *store.Store) bool {
	for feature.CheckMasters(st.FeatureLevel(), m.node.View()) != nil {
		select {
		case <-time.After(consensus.TickEvery):
		case <-st.Leadership().Done():
			return false
		case <-m.tasks.Done():
			return false
		}
	}
	return true
}

// stopBesideOldMasters ends this master if it meets one that is older than 0.5.0. Otherwise an operator
// could upgrade the masters one by one, until the first new leader shuts out all chunkservers.
func (m *Master) stopBesideOldMasters(ctx context.Context) {
	for m.store.FeatureLevel() < proto.OldestLevel && syncx.Sleep(ctx, consensus.TickEvery) == nil {
		if err := feature.CheckMasters(m.store.FeatureLevel(), m.node.View()); proto.KindOf(err) == proto.NotSupported {
			m.fail(err)
			return
		}
	}
}

func (m *Master) swapTerm(next *term) (previous *term) {
	m.mu.Lock()
	defer m.mu.Unlock()
	previous, m.term = m.term, next
	close(m.termChanged)
	m.termChanged = make(chan struct{})
	return previous
}

// detachTerm refuses further calls and returns the term, if any, which the caller must close.
func (m *Master) detachTerm() *term {
	t := m.swapTerm(nil)
	if t != nil {
		t.tasks.Cancel()
		m.store.Observe(nil)
	}
	return t
}

// endTerm closes the current term, if there is one. The store stays open.
func (m *Master) endTerm() {
	if t := m.detachTerm(); t != nil {
		t.close()
	}
}

// currentTerm returns nil between terms, and a channel that is closed when that changes.
func (m *Master) currentTerm() (*term, <-chan struct{}) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.term, m.termChanged
}

// enterTerm returns the current term, which does not finish closing until t.calls.Done is called.
func (m *Master) enterTerm() (*term, error) {
	m.mu.RLock()
	t := m.term
	if t != nil {
		t.calls.Add(1)
	}
	m.mu.RUnlock()
	if t == nil {
		return nil, m.notServing()
	}
	return t, nil
}

// notServing is the answer of a master that does not lead. Peers retry it, at the leader.
func (m *Master) notServing() error {
	view := m.node.View()
	if len(view.Members) == 1 || m.tasks.Context().Err() != nil {
		return wire.Stopping("")
	}
	return proto.E(proto.Unavailable, "", "", view.WhyNotServing())
}

// handOver lets another voter take over from a leader that is about to stop.
func (m *Master) handOver() {
	if !m.node.HandOver(0) {
		return
	}
	event.SteppingDown(m.cfg.Logger, "this master is stopping")
	for timeout := time.After(handoverWait); ; {
		changed, view := m.node.Changed(), m.node.View()
		if view.Leader != 0 && view.Leader != view.Self {
			return
		}
		select {
		case <-changed:
		case <-timeout:
			return
		}
	}
}

// scheduledBackup writes this master's state, whether it leads or follows, so that the schedule
// continues through failovers. It waits while the state may be out of date.
func (m *Master) scheduledBackup(ctx context.Context, w io.Writer) error {
	for {
		_, changed := m.currentTerm()
		if t, err := m.enterTerm(); err == nil {
			defer t.calls.Done()
			return t.writeBackup(ctx, w, false)
		}
		view := m.node.View()
		if leader := view.Find(view.Leader); view.Leader != view.Self && leader.Report != nil &&
			m.store.Config().Epoch != 0 && m.store.Status().AppliedIndex+consensus.CaughtUp >= leader.Report.Applied {
			snapshot := m.store.Snapshot()
			snapshot.MarkAsBackup(0)
			return writeBackupOf(ctx, snapshot, w, m.cfg.Now)
		}
		select {
		case <-changed:
		case <-time.After(time.Second):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func newSchedule(m *Master, cluster proto.ClusterID) *backup.Schedule {
	return backup.NewSchedule(backup.ScheduleConfig{
		FS: m.cfg.FS, Dir: m.cfg.BackupDir, Every: m.cfg.BackupEvery, Keep: m.cfg.BackupKeep, Cluster: cluster,
		Log: m.cfg.Logger, Now: m.cfg.Now, Write: m.scheduledBackup,
	})
}
