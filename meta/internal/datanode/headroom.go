package datanode

import (
	"maps"
	"math/bits"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Each session gets an equal share of every chunkserver's free space, for closes that do not wait for
// their data. Shares are powers of two, so they seldom change and need no message while space is plenty.

const (
	maxShare = 16 << 30
	// maxLess bounds the chunkservers that a Headroom lists. Beyond it, all have the least share.
	maxLess = 1024
	// withholdFor is how long the reports may take to show an allocation that has ended.
	withholdFor = 3 * time.Second
	maxWithheld = 1 << 50 // by one call, so that sums cannot overflow
)

// Borrow counts a session among those that share the free space, until leave is called.
func (c *Capacity) Borrow() (leave func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.borrowers++; c.borrowers > c.shares || c.headroom.GetBytes() == 0 {
		c.lend()
	}
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.borrowers--
	}
}

// Withhold takes bytes from the shares at once, because fallocate can fill disks faster than they are
// reported. They return shortly after end is called.
func (c *Capacity) Withhold(bytes uint64) (end func()) {
	bytes = min(bytes, maxWithheld)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.withheld += bytes
	c.lend()
	return func() {
		time.AfterFunc(withholdFor, func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.withheld -= bytes
		})
	}
}

// lend divides the free space again, and notifies the watchers if a share has changed. It needs c.mu.
func (c *Capacity) lend() {
	c.shares = 1 << bits.Len(uint(max(c.borrowers, 1)-1))
	now := divide(c.nodes.Lendable(c.withheld), uint64(c.shares))
	if now.Bytes != c.headroom.GetBytes() || !maps.Equal(now.Less, c.headroom.GetLess()) {
		c.headroom = now
		c.notify()
	}
}

// divide consumes lendable.
func divide(lendable map[proto.NodeID]uint64, shares uint64) *pb.Headroom {
	h, least := &pb.Headroom{Less: map[uint32]uint64{}}, uint64(maxShare)
	for node, bytes := range lendable {
		share := uint64(1) << bits.Len64(min(bytes/shares, maxShare)) >> 1
		lendable[node], h.Bytes, least = share, max(h.Bytes, share), min(least, share)
	}
	for node, share := range lendable {
		if share < h.Bytes {
			h.Less[uint32(node)] = share
		}
	}
	if len(h.Less) > maxLess {
		return &pb.Headroom{Bytes: least}
	}
	return h
}
