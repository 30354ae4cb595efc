package metacache

import (
	"github.com/distrifs/distrifs/internal/invariant"
	"github.com/distrifs/distrifs/proto"
)

// checkReturnable precedes the answer to a recall. It releases c.mu meanwhile.
func checkReturnable(c *Cache, files Files, l *lease) {
	dirty := false
	if l.exclusive() {
		c.unlocked(func() { dirty = files.HasDirtyData(l.ino) })
	}
	switch {
	case l.lost() || c.ctx.Err() != nil || !c.Enabled():
	case l.pins > 0:
		invariant.Fail("the recall of inode %v is answered while %d writers have pinned the lease", l.ino, l.pins)
	case l.locks != locksAtMaster:
		invariant.Fail("the recall of inode %v is answered before the master has its locks", l.ino)
	case dirty:
		invariant.Fail("the recall of inode %v is answered while it has dirty data", l.ino)
	}
}

// checkQueuable verifies that an operation on an inode may be queued. A recall drains the queue only
// once, so none may follow its start.
func checkQueuable(ino proto.InodeID, l *lease) {
	if l == nil || !l.exclusive() || l.recall != nil {
		invariant.Fail("an operation on inode %v is queued without the exclusive lease, or during its recall", ino)
	}
}
