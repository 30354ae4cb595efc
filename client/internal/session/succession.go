package session

import (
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
func (m *Manager) Replace(w *pb.Welcome, pending Pending) error {
	if err := m.inheritCluster(w); err != nil {
		return err
	}
	m.replaces, m.expiries = w.Session, []*Expiry{{proto.SessionID(w.Session), pending}}
	syncx.Notify(m.expired)
	return nil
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
