package meta

import (
	"net"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
)

// shortageLasts covers gRPC's longest pause between attempts to accept, and a client's reconnection.
// That may begin with a failed renewal of its certificate, and the delay before the next.
const shortageLasts = 10 * time.Second

// shortage remembers when the master last could not accept a connection for lack of resources.
type shortage struct{ last atomic.Pointer[time.Time] }

// active reports whether a client may be silent only because its connection is not accepted.
func (s *shortage) active() bool {
	last := s.last.Load()
	return last != nil && time.Since(*last) < shortageLasts
}

// hardToReach reports whether the silence of clients may be this master's fault.
func (m *Master) hardToReach() bool { return m.shortage.active() || m.node.CutOff() }

func (m *Master) atConnectionLimit() bool { return m.security.Gate().Count() >= m.cfg.MaxConnections }

// watchedListener records shortages.
type watchedListener struct {
	net.Listener
	shortage *shortage
	full     func() bool // the gate admits no further connection
}

func (l watchedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if disk.IsExhausted(err) || err == nil && l.full() {
		l.shortage.last.Store(new(time.Now()))
	}
	return conn, err
}
