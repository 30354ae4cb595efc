package metacache

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A file is watched if another mount has it open. That cannot begin during an exclusive lease, which
// therefore keeps the fact. Without one, the reply to each change of the file states it.

// watchedTime is how long such a reply counts. Its caller asks as soon as it has the reply.
const watchedTime = time.Minute

// noteWatched follows the grants.
func (c *Cache) noteWatched(g *pb.Grants) {
	for _, id := range g.GetWatched() {
		ino := proto.InodeID(id)
		if l := c.held[ino]; l != nil && l.exclusive() {
			l.watched = true
		} else {
			c.watched.Add(ino)
		}
	}
}

// TakeWatched reports whether another mount had a file open at the change that this client has just made.
// Without the lease, it does so once for each reply.
func (c *Cache) TakeWatched(ino proto.InodeID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer c.watched.Remove(ino)
	l := c.held[ino]
	return l != nil && l.watched || c.watched.Has(ino)
}

// BeginPush precedes a request that tells whether a file is watched. Call unwatched if it is not.
func (c *Cache) BeginPush(ino proto.InodeID) (unwatched func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.held[ino]
	if l == nil || !l.exclusive() {
		return func() {}
	}
	downgrades := l.downgrades
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.held[ino] == l && l.downgrades == downgrades {
			l.watched = false
		}
	}
}

// AwaitDirtyRecall returns when a recall needs the kernel to write back pages of a file, or ctx ends.
func (c *Cache) AwaitDirtyRecall(ctx context.Context, ino proto.InodeID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer c.wakeOn(ctx)()
	for l := c.held[ino]; ctx.Err() == nil && (l == nil || l.recall == nil || !l.kernel.dirty); l = c.held[ino] {
		c.changed.Wait()
	}
}
