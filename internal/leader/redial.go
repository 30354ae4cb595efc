package leader

import (
	"slices"
	"time"

	grpcbackoff "google.golang.org/grpc/backoff"
	"google.golang.org/grpc/connectivity"
)

// Backoff suits the connections of a Conn whose caller is one of thousands. A master that is down then
// gets few dials while another one leads, and their handshakes are spread out when it returns.
//
// The Conn cuts these delays short whenever that master may be needed: when another member names a
// leader that is not connected, and again and again while it knows none.
var Backoff = grpcbackoff.Config{BaseDelay: 500 * time.Millisecond, Multiplier: 2, Jitter: 0.3, MaxDelay: 2 * time.Second}

// redial dials the members whose last dial failed at once. It needs c.mu.
func (c *Conn) redial() {
	for _, m := range c.members {
		// ResetConnectBackoff reads the channel's subchannels without its lock, which can crash while
		// the channel is starting. One that has failed has its only subchannel already.
		if m.conn.GetState() == connectivity.TransientFailure {
			m.conn.ResetConnectBackoff()
		}
	}
}

// seekLeader takes the address that a new view gives for the leader, if any. It needs c.mu.
func (c *Conn) seekLeader(address string) {
	if address != "" && !slices.ContainsFunc(c.members, func(m *member) bool { return m.view.GetAddress() == address }) {
		c.redial()
	}
}

// keepRedialing is called by each update that finds no leader. It needs c.mu.
func (c *Conn) keepRedialing() {
	if c.redialing {
		return
	}
	delay := c.redials.Next()
	if slices.ContainsFunc(c.members, func(m *member) bool { return c.trusts(m) && m.inGroup() }) { // it will name the next leader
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
