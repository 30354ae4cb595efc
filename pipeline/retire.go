package pipeline

import "context"

// When a process's credentials change, its connections must be replaced before the servers close
// them, and no request may fail or overtake another meanwhile. So a retiring connection holds new
// requests back, and closes as an idle one does when it has answered the others.

// retireAll retires the connections made so far.
func (c *Client) retireAll() {
	for _, cc := range c.connections() {
		if !cc.retiring.Swap(true) {
			c.retiring.Add(1)
			go func() {
				<-cc.gone
				c.retiring.Add(-1)
			}()
		}
		cc.closeIfRetired()
	}
}

// closeIfRetired closes a retiring connection that has no calls left.
func (c *clientConn) closeIfRetired() {
	if !c.retiring.Load() {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err == nil && c.unanswered.Load() == 0 {
		c.breakOff(errIdle)
	}
}

// awaitGone waits until a retiring connection can be replaced.
func (c *clientConn) awaitGone(ctx context.Context) error {
	c.out.flush()
	select {
	case <-c.gone:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// awaitNextHop holds r back while the connection to its next hop retires. forward cannot wait,
// because it runs under a shard's lock.
func (c *serverConn) awaitNextHop(r *request) {
	client := c.server.client
	if r.hops == 0 || client.retiring.Load() == 0 {
		return
	}
	_, address, _ := cutHop(r.hopBytes(r.meta))
	if next, err := client.connection(address, r.hops-1); err == nil && next.retiring.Load() {
		c.flush()
		_ = next.awaitGone(c.server.ctx) // after a shutdown, r fails like any other request
	}
}
