package metacache

import (
	"slices"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto/pb"
)

// The master frees an inode only when no lease could hide an open of it. So the operation that removes
// the last name of a closed inode says that its lease is spent, and the master need not recall it.
//
// A spent lease covers nothing. It stays in the table only to hold off recalls until the operation is
// durable, and is then dropped without a message. The master forgets it with the inode.

// spentDelay lets many spent leases share one wait for the queue.
const spentDelay = time.Second

// spending is the state of a lease whose inode was removed.
type spending uint8

const (
	unspent spending = iota
	spent
	spentButClaimed // by a Hello, so a new master must be told when it ends
)

// spentLeases holds the spent leases until they are dropped. The cache's mutex guards it.
type spentLeases struct {
	cache *Cache
	list  []*lease
}

// closedTarget precedes the removal of an entry. It returns the lease on the entry's inode if that is
// not open, and stays so until c.mu is released. It releases c.mu meanwhile.
func (s *spentLeases) closedTarget(key Key) *lease {
	c := s.cache
	l := c.held[c.lastInode(key)]
	if l == nil || !l.exclusive() {
		return nil
	}
	opens, open := l.opens, false
	c.unlocked(func() {
		c.cfg.Master.EndKept(l.ino)
		open = c.cfg.Master.IsOpen(l.ino)
	})
	if open || l.opens != opens {
		return nil
	}
	return l
}

// add gives up the lease on a closed inode with the operation that has removed its last name.
func (s *spentLeases) add(l *lease, op *pb.ChangeBehind) {
	c := s.cache
	if l.attr.Nlink > 0 || l.pins > 0 {
		return
	}
	op.Spent, l.spending = true, spent
	if s.list = append(s.list, l); len(s.list) == 1 {
		c.cfg.Go(func() {
			if syncx.Sleep(c.ctx, spentDelay) == nil {
				c.mu.Lock()
				defer c.mu.Unlock()
				s.drop()
			}
		})
	}
}

// drop starts to drop all spent leases.
func (s *spentLeases) drop() {
	c := s.cache
	due := slices.DeleteFunc(s.list, func(l *lease) bool { return l.removed || l.recall != nil })
	if s.list = nil; len(due) == 0 {
		return
	}
	for _, l := range due {
		l.recall = &recall{}
	}
	c.schedule(func(files Files) { c.processUnlinked(files, due) })
}
