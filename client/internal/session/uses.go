package session

import (
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The master tells a client that opens a file whether it is write-shared. Open counts do not show
// that: they are released late and all at once, and include reserved inodes. So the client states
// its use of each counted open in Hello, when it returns the inode's lease, and when it closes the
// last writable descriptor.

// AddWriter counts a writable descriptor. Call it before the open is counted.
func (m *Manager) AddWriter(ino proto.InodeID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.writers[ino]++
}

// RemoveWriter undoes AddWriter. exclusive runs under Manager.mu and reports whether the inode is
// leased exclusively. If so, no message is needed: another client's open recalls the lease first.
func (m *Manager) RemoveWriter(ino proto.InodeID, exclusive func(proto.InodeID) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.writers[ino]--; m.writers[ino] > 0 {
		return
	}
	delete(m.writers, ino)
	if m.opens[ino] > 0 && !exclusive(ino) {
		m.stopped[ino] = struct{}{}
		m.SendReturned()
	}
}

// IsOpen reports whether an inode is open or reserved.
func (m *Manager) IsOpen(ino proto.InodeID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.use(ino) != pb.OpenUse_USE_NONE
}

// use needs m.mu.
func (m *Manager) use(ino proto.InodeID) pb.OpenUse {
	_, delegated := m.delegated.open[ino]
	switch {
	case m.writers[ino] > 0:
		return pb.OpenUse_USE_WRITE
	case delegated || m.opens[ino] > m.closed[ino]+m.idleKept(ino):
		return pb.OpenUse_USE_READ
	}
	return pb.OpenUse_USE_NONE
}

// stateUse needs m.mu.
func (m *Manager) stateUse(ino proto.InodeID, count uint32) *pb.OpenCount {
	return &pb.OpenCount{Inode: uint64(ino), Count: count, Use: m.use(ino)}
}

// addUses adds the uses of the returned inodes to replies to recalls, and further messages for the
// files whose last writer has closed.
func (m *Manager) addUses(replies []*pb.Returned) []*pb.Returned {
	m.mu.Lock()
	defer m.mu.Unlock()
	add := func(r *pb.Returned, ino proto.InodeID) {
		if delete(m.stopped, ino); m.opens[ino] > 0 {
			r.Uses = append(r.Uses, m.stateUse(ino, 0))
		}
	}
	for _, r := range replies {
		for _, id := range r.Inodes {
			add(r, proto.InodeID(id))
		}
	}
	var r *pb.Returned
	for ino := range m.stopped {
		if r == nil || len(r.Uses) == ReleaseBatch {
			r = &pb.Returned{}
			replies = append(replies, r)
		}
		add(r, ino)
	}
	return replies
}
