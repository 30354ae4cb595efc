package metacache

import (
	"context"

	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/waits"
	"github.com/distrifs/distrifs/proto"
)

// The master may answer requests while the client's leases are suspended. A page that is read then
// can be outdated before the kernel has it, and a mapping would show it. So such reads wait.

// suspended reports whether a shared lease on an inode would be invalid, because a Hello or a keepalive
// is unanswered or a lost lease has yet to be removed. c.mu is held.
func suspended(c *Cache, ino proto.InodeID) bool {
	l := c.held[ino]
	return c.Enabled() && (c.session.resuming || !boottime.Now().Before(c.session.validUntil) || l != nil && l.lost())
}

// awaitRecovery waits until an inode is no longer suspended. It locks c.mu itself.
func awaitRecovery(ctx context.Context, c *Cache, ino proto.InodeID) error {
	defer waits.Begin(ctx, waits.Master).End()
	limited, cancel := context.WithTimeout(ctx, c.cfg.AcquireTimeout)
	defer cancel()
	defer c.wakeOn(limited)()
	defer c.wakeOn(c.ctx)()
	c.mu.Lock()
	defer c.mu.Unlock()
	for suspended(c, ino) {
		switch {
		case c.session.refusal != nil:
			return c.session.refusal
		case ctx.Err() != nil || c.ctx.Err() != nil:
			return wire.Interrupted(ctx, "acquire lease")
		case limited.Err() != nil:
			return wire.InodeName(ino).E(proto.Timeout, "acquire lease", "gave up after io-timeout; the master does not respond")
		}
		c.changed.Wait()
	}
	return nil
}
