package leader

import (
	"slices"
	"time"

	grpcbackoff "google.golang.org/grpc/backoff"
)

// Backoff suits the connections of a Conn whose caller is one of thousands. A master that is down then
// gets few dials while another one leads, and their handshakes are spread out when it returns.
//
// The Conn cuts these delays short whenever that master may be needed: when what another member says
// has changed, and again and again while it knows no leader.
var Backoff = grpcbackoff.Config{BaseDelay: 500 * time.Millisecond, Multiplier: 2, Jitter: 0.3, MaxDelay: 2 * time.Second}

// redial dials the unconnected members at once. It needs c.mu.
func (c *Conn) redial() {
	for _, m := range c.members {
		if m.view == nil {
			m.conn.ResetConnectBackoff()
		}
	}
}

// keepRedialing is called by each update that finds no leader. It needs c.mu.
func (c *Conn) keepRedialing() {
	if c.redialing {
		return
	}
	delay := c.redials.Next()
	if slices.ContainsFunc(c.members, func(m *member) bool { return c.trusts(m) && m.inGroup() }) { // it reports an election
		delay = Backoff.BaseDelay
	}
	c.redialing = true
	time.AfterFunc(delay, func() {
		c.update(func() {
			c.redialing = false
			c.redial()
		})
	})
}
