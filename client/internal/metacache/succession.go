package metacache

import (
	"context"

	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/client/internal/writeback"
	"github.com/distrifs/distrifs/internal/invariant"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A successor that continues the session knows none of its leases, and answers their recalls at once,
// as for a grant whose reply was lost. So nothing may depend on them by its first Hello: no dirty data,
// no delegated lock, and nothing in the kernel's caches.

// enqueue appends an operation that the cache already shows. c.mu is held.
func (c *Cache) enqueue(op *pb.ChangeBehind) writeback.Mark {
	return c.cfg.Queue.Append(op, writeback.ChangesOf(op, func(ino proto.InodeID) uint64 {
		if invariant.Enabled() {
			checkQueuable(ino, c.held[ino])
		}
		if l := c.held[ino]; l != nil {
			return l.attr.Change
		}
		return 0
	}))
}

// Leave empties the kernel's caches, and lets it cache no attributes or entries until Stay.
func (c *Cache) Leave(ctx context.Context) error {
	c.mu.Lock()
	c.session.leaving = true
	c.discardKernel(everyLease)
	c.discardRangePages()
	c.mu.Unlock()
	select {
	case <-c.kernel.Idle():
		return nil
	case <-ctx.Done():
		return wire.Interrupted(ctx, "invalidate the kernel's caches")
	}
}

// Stay undoes Leave.
func (c *Cache) Stay() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.session.leaving = false
}

// DiscardInherited delays the first Hello until invalidate has returned; see kernelcache.
func (c *Cache) DiscardInherited(invalidate func(context.Context), crashed bool) {
	c.kernel.DiscardInherited(invalidate, crashed)
}
