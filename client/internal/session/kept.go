package session

import "github.com/distrifs/distrifs/proto"

// The master must know a file's writers, so an open for writing cannot be delegated. Instead, one that
// it has counted is kept after the close, and serves the next. To the master the file has stayed open.

// maxKept bounds the kept opens. Further files are released as usual.
const maxKept = 1 << 14

// keptOpen is one of an inode's counted opens, which Closed spares. Manager.mu guards it.
type keptOpen struct {
	idle  bool // the file is closed
	stale bool // and has been since the last ExpireKept
}

// Keep keeps the open for writing that the caller has just made, if leased returns true. leased runs
// under Manager.mu, and promises a call of EndKept before the exclusive lease is returned.
func (m *Manager) Keep(ino proto.InodeID, leased func() bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, kept := m.kept[ino]; (kept || len(m.kept) < maxKept) && m.opens[ino] > m.closed[ino] && leased() {
		m.kept[ino] = keptOpen{}
	}
}

// Reopen uses a kept open, if there is one and leased returns true. leased runs under Manager.mu.
func (m *Manager) Reopen(ino proto.InodeID, leased func() bool) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, kept := m.kept[ino]; !kept || !leased() {
		return false
	}
	m.kept[ino] = keptOpen{}
	return true
}

// EndKept stops keeping an open, and reports whether that has scheduled its release.
func (m *Manager) EndKept(ino proto.InodeID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.endKept(ino)
}

// EndAllKept is EndKept for all inodes.
func (m *Manager) EndAllKept() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for ino := range m.kept {
		m.endKept(ino)
	}
}

func (m *Manager) endKept(ino proto.InodeID) (released bool) {
	released = m.kept[ino].idle
	if delete(m.kept, ino); released {
		m.closed[ino]++
		m.ScheduleRelease()
	}
	return released
}

// ExpireKept releases the kept opens that have been idle since its last call.
func (m *Manager) ExpireKept() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for ino, k := range m.kept {
		if k.stale {
			m.endKept(ino)
		} else if k.idle {
			m.kept[ino] = keptOpen{idle: true, stale: true}
		}
	}
}

// idleKept returns how many of an inode's opens are kept although the file is closed. It needs m.mu.
func (m *Manager) idleKept(ino proto.InodeID) uint32 {
	if m.kept[ino].idle {
		return 1
	}
	return 0
}
