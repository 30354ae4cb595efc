package session

import (
	"context"

	"github.com/distrifs/distrifs/client/internal/retry"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A mount's process may be the successor of another. The methods of this file precede Run.

// Continue makes the Manager resume the session of w. Its mutations are numbered after sequence, which
// must exceed all that the predecessor has used.
func (m *Manager) Continue(w *pb.Welcome, sequence uint64) error {
	if err := m.inheritCluster(w); err != nil {
		return err
	}
	m.current = &Session{welcome: w, slots: newSlotTable(w.Slots, sequence), gone: make(chan struct{})}
	return nil
}

// Replace makes the Manager have the session of w expired, and then recovered like one of its own.
// The locks pass to the next session if the master agrees. All successors of w's process use one
// nonce, and each has a higher attempt than any before it has reached.
func (m *Manager) Replace(w *pb.Welcome, pending Pending, nonce, attempt uint64) error {
	if err := m.inheritCluster(w); err != nil {
		return err
	}
	m.replaces, m.expiries = w.Session, []*Expiry{{proto.SessionID(w.Session), pending}}
	m.nonce, m.hellos = nonce, Ticket(attempt)
	syncx.Notify(m.expired)
	return nil
}

// WritingBack has other clients wait to lock or change the files that this one has locked or open for
// writing, until done is called.
func (m *Manager) WritingBack() (done func()) {
	m.writingBack = true
	return func() {
		m.update(func() { m.writingBack = false })
		m.Resync()
	}
}

// AwaitReplaced returns when the master has said whether the locks of a crashed predecessor were
// kept, or will not say so. It is for the goroutine that recovers.
func (m *Manager) AwaitReplaced(ctx context.Context) {
	for ctx.Err() == nil {
		_, err := m.await(ctx, func() bool { return m.replaces == 0 })
		if proto.KindOf(err) != proto.Unauthenticated { // credentials may still appear
			return
		}
		_ = syncx.Sleep(ctx, retry.MaxDelay)
	}
}

func (m *Manager) inheritCluster(w *pb.Welcome) error {
	if err := checkWelcome(w); err != nil {
		return err
	}
	m.learnCluster(w)
	m.epoch, m.logIndex = w.Epoch, w.LogIndex
	return nil
}

// InheritOpen has the first Hello count an inode as open.
func (m *Manager) InheritOpen(ino proto.InodeID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.opens[ino] = 1
}
