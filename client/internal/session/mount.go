package session

import (
	"time"

	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/loadreport"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto/pb"
)

// Mount takes part in the keepalives, for 'distrifs top', 'trace' and 'sessions limit'. Its methods
// are called from Run's goroutine without a lock, and must not block.
type Mount = interface {
	State() *pb.MountState
	// Control takes the answer to a State.
	Control(*pb.MountControl)
}

// AttachMount makes the session that of a mount.
func (m *Manager) AttachMount(mount Mount) {
	m.mount.Store(&mount)
	m.announceMount()
}

// announceMount sends a keepalive at once, because the master learns of a mount only from those.
func (m *Manager) announceMount() {
	if m.mount.Load() != nil {
		syncx.Notify(m.pings)
	}
}

func (m *Manager) mountState() *pb.MountState {
	if mount := m.mount.Load(); mount != nil {
		return (*mount).State()
	}
	return nil
}

// control passes on the master's answer, and reports whether somebody has begun to watch.
func (s *stream) control(c *pb.MountControl) (begun bool) {
	mount := s.m.mount.Load()
	if mount == nil {
		return false
	}
	if (*mount).Control(c); c.GetChange() != nil {
		s.m.announceMount() // an operator is waiting for the confirmation
	}
	begun, s.watched = c.GetWatched() && !s.watched, c.GetWatched()
	return begun
}

// keepAliveSlots divide the interval between keepalives.
const keepAliveSlots = 16

// untilKeepAlive ends an interval at the start of a slot on the master's clock, and so never late.
// The master then wakes once for many clients; waking costs it more than answering.
func (s *stream) untilKeepAlive() time.Duration {
	if s.watched {
		return min(s.interval, loadreport.Interval)
	}
	due := s.m.clock.at(boottime.Now(), time.Now()).Add(s.interval)
	return s.interval - due.Sub(due.Truncate(s.interval/keepAliveSlots))
}
