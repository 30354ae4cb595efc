package leader

import (
	"cmp"
	"slices"
)

// Remember continues from what another Conn with the same given addresses had learned. Those may
// all have been retired since, or belong to another cluster. It calls learned whenever its own
// knowledge changes, with Conn.mu held.
func (c *Conn) Remember(known Group, learned func(Group)) {
	c.update(func() {
		c.cluster = cmp.Or(known.Cluster, c.cluster)
		for _, address := range known.Addresses {
			c.addLearned(address)
		}
		c.learned, c.published = append(c.learned, learned), known
	})
}

// publish needs c.mu.
func (c *Conn) publish() {
	if c.learned == nil {
		return
	}
	now := Group{Cluster: c.cluster}
	for _, m := range c.members {
		if !m.given {
			now.Addresses = append(now.Addresses, m.address)
		}
	}
	if now.Cluster != c.published.Cluster || !slices.Equal(now.Addresses, c.published.Addresses) {
		c.published = now
		for _, learned := range c.learned {
			learned(now)
		}
	}
}
