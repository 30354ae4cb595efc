package metacache

import (
	"context"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/filelock"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Delegated locks. The holder of a file's exclusive lease manages its locks itself if the master holds
// none. It learns that with the lease from an open or a lock request, or else offers it with its first
// lock request. The master recalls the lease before it serves another client's request. Until then
// nobody else can see what the locks protect, so unlocking need not flush and locking need not invalidate.
//
// The locks are handed over, all at once, before the lease ends or is downgraded, and before the
// master is asked anything about them, as when a caller has to wait. The master accepts them
// without waiting for anybody. After a restart of the master, the Hello has handed them over.

// Locks is the client's table of file locks. Its methods are called with the cache's mutex held.
type Locks interface {
	// Decide decides a request as a master without other locks on the file would. done is false
	// if the master must be asked.
	Decide(ino proto.InodeID, lock fstypes.Lock, wait bool) (done bool, err error)
	// Test finds a lock that conflicts with the given one.
	Test(ino proto.InodeID, lock fstypes.Lock) (other fstypes.Lock, found bool)
	// CanDelegate reports whether the table knows all of the client's locks on a file, and has
	// room.
	CanDelegate(ino proto.InodeID) bool
	// Of lists the locks on a file.
	Of(ino proto.InodeID) []*pb.Lock
}

// lockState says who manages the locks of a file.
type lockState uint8

const (
	locksAtMaster lockState = iota
	locksDelegated
	locksInTransit // they cannot change locally, and the master may or may not have them
)

// lockable returns the lease under which a file's locks may be managed locally now.
func (c *Cache) lockable(ino proto.InodeID) *lease {
	if l := c.usable(ino); l != nil && l.exclusive() && l.recall == nil && !c.session.resuming {
		return l
	}
	return nil
}

// SetLocalLock serves a lock request if the file's locks are delegated. Otherwise done is false.
func (c *Cache) SetLocalLock(ino proto.InodeID, lock fstypes.Lock, wait bool) (done bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := c.lockable(ino); l == nil || l.locks != locksDelegated {
		return false, nil
	}
	return c.cfg.Locks.Decide(ino, lock, wait)
}

// TestLocalLock is SetLocalLock for a query.
func (c *Cache) TestLocalLock(ino proto.InodeID, lock fstypes.Lock) (other fstypes.Lock, found, done bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := c.lockable(ino); l == nil || l.locks != locksDelegated {
		return other, false, false
	}
	other, found = c.cfg.Locks.Test(ino, lock)
	return other, found, true
}

func (c *Cache) offerUnder(l *lease) filelock.Offer {
	return filelock.Offer{Lease: l, Downgrades: uint64(l.downgrades), Suspensions: c.session.resumes}
}

// OfferLocks returns the offer to send with a lock request; zero if there is none.
func (c *Cache) OfferLocks(ino proto.InodeID) filelock.Offer {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := c.lockable(ino); l != nil && c.cfg.Locks.CanDelegate(ino) {
		return c.offerUnder(l)
	}
	return filelock.Offer{}
}

// AcceptLocks takes the delegation that the master granted, and serves the request that carried the
// offer. done is false if the lease has changed since the offer.
func (c *Cache) AcceptLocks(offer filelock.Offer, ino proto.InodeID, lock fstypes.Lock, wait bool) (done bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.lockable(ino)
	if l == nil || c.offerUnder(l) != offer {
		return false, nil
	}
	l.locks = locksDelegated
	return c.cfg.Locks.Decide(ino, lock, wait)
}

// DelegateLocks takes the delegation that came with an exclusive lease. If the client has locks, they may
// have been handed over since.
func (c *Cache) DelegateLocks(ino proto.InodeID, g *pb.Grants) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := c.lockable(ino); l != nil && l.grantedBy(g) && c.cfg.Locks.CanDelegate(ino) && len(c.cfg.Locks.Of(ino)) == 0 {
		l.locks = locksDelegated
	}
}

// HandOverLocks ends the delegation of a file's locks, if there is one.
func (c *Cache) HandOverLocks(ctx context.Context, ino proto.InodeID) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l := c.held[ino]; l != nil {
		return c.handOverLocks(ctx, l)
	}
	return nil
}

// handOverLocks releases c.mu while it waits. Locks that the master refuses for good are lost, like
// those that it refuses in a Hello.
func (c *Cache) handOverLocks(ctx context.Context, l *lease) error {
	if l.locks == locksAtMaster {
		return nil
	}
	defer c.wakeOn(ctx)()
	for l.locks != locksAtMaster {
		switch locks := c.cfg.Locks.Of(l.ino); {
		case ctx.Err() != nil:
			return wire.Interrupted(ctx, "hand over locks")
		case l.handingOver:
			c.changed.Wait()
		case len(locks) == 0:
			l.locks = locksAtMaster
		default:
			l.locks, l.handingOver = locksInTransit, true
			var err error
			session := c.session.id
			c.unlocked(func() { err = c.cfg.Master.HandLocks(ctx, session, l.ino, locks) })
			l.handingOver = false
			c.changed.Broadcast()
			if wire.Transient(err) {
				return err
			}
			l.locks = locksAtMaster
		}
	}
	return nil
}
