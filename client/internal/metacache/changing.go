package metacache

import (
	"time"

	"github.com/distrifs/distrifs/proto"
)

// ChangingEntries precedes a request that adds, removes or replaces entries. Other clients can see
// its effect before the reply arrives, so until done is called, neither this cache nor the kernel's
// serves the entries.
func (c *Cache) ChangingEntries(keys ...Key) (done func()) {
	c.mu.Lock()
	private := true // others see nothing before a recall, which then fences the change
	for _, key := range keys {
		c.dirs.changing[key]++
		l := c.held[key.Dir]
		private = private && l != nil && l.exclusive() && l.recall == nil
	}
	c.mu.Unlock()
	if !private {
		c.kernel.FenceChange(keys[0].Dir, func(dir proto.InodeID) (left time.Duration) {
			for _, key := range keys {
				if key.Dir == dir {
					left = max(left, c.kernel.Remaining(dir, key.Name))
				}
			}
			return left
		})
	}
	return func() {
		for _, key := range keys {
			endChange(c, key)
		}
	}
}

// endChange locks c.mu. After an error the kernel keeps its entry, which must expire if the master
// may have made the change all the same.
func endChange(c *Cache, key Key) {
	c.mu.Lock()
	if c.dirs.changing[key]--; c.dirs.changing[key] == 0 {
		delete(c.dirs.changing, key)
	}
	inDoubt := c.unanswered.Has(key.Dir)
	c.mu.Unlock()
	if inDoubt && c.kernel.Fences() {
		if left := c.kernel.Remaining(key.Dir, key.Name); left > 0 {
			c.kernel.DropMoved(key.Dir, key.Name, left)
		}
	}
}

// isChanging reports whether a request in flight changes entries of a directory. It may be older than
// the lease, which then does not count it.
func (x *dirIndex) isChanging(dir proto.InodeID) bool {
	for key := range x.changing {
		if key.Dir == dir {
			return true
		}
	}
	return false
}
