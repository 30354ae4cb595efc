package client

import (
	"context"

	"github.com/distrifs/distrifs/client/internal/filelock"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
)

// Locks here. A client that has a file exclusive offers, with its first request for a lock
// on it, to keep the file's locks itself. The master agrees if it has none of anybody, and
// from then on knows nothing of them: whoever else asks for them has the lease recalled
// first. Until then nobody outside can see what the locks protect, so a lock that is given up
// leaves the file unwritten, and one that is given leaves what is cached as it is.
//
// The locks are handed over, all at once, before the lease goes, or is lowered, and before
// the master is asked for anything about them: when somebody has to wait, for the master has
// the queues; and when the lease is in doubt. Handing over waits for nothing but the
// master's answer, for which that waits for nobody. After a restart of the master a Hello
// has handed them over: nothing changes here between it and its Welcome.

// delegator implements filelock.Delegator.
type delegator struct{ *Client }

// lockPlace tells who answers for the locks of a file.
type lockPlace uint8

const (
	locksAtMaster lockPlace = iota
	locksHere
	locksLeaving // nothing changes here any more, and whether the master has them is not known
)

// keepsLocks finds the lease under which a client may answer for a file's locks now; l.mu is held.
func (l *leases) keepsLocks(ino proto.InodeID) *lease {
	h := l.usable(ino)
	if h == nil || !h.writes() || h.recall != nil || l.suspended {
		return nil
	}
	return h
}

// SetLocalLock does what a request asks for, if the file's locks are here; done is false if the
// master has to be asked.
func (c delegator) SetLocalLock(ino proto.InodeID, l Lock, wait bool) (done bool, err error) {
	c.leases.mu.Lock()
	defer c.leases.mu.Unlock()
	if h := c.leases.keepsLocks(ino); h == nil || h.locks != locksHere {
		return false, nil
	}
	return c.locks.Decide(ino, l, wait)
}

// TestLocalLock is lockHere for TestLock.
func (c delegator) TestLocalLock(ino proto.InodeID, l Lock) (other Lock, ok, done bool) {
	c.leases.mu.Lock()
	defer c.leases.mu.Unlock()
	if h := c.leases.keepsLocks(ino); h == nil || h.locks != locksHere {
		return Lock{}, false, false
	}
	other, ok = c.locks.Test(ino, l)
	return other, ok, true
}

func (c delegator) OfferLocks(ino proto.InodeID) filelock.Offer {
	l := c.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.keepsLocks(ino)
	if h == nil || !c.locks.CanDelegate(ino) {
		return filelock.Offer{}
	}
	return filelock.Offer{Lease: h, Downgrades: h.spell, Suspensions: l.suspensions}
}

// AcceptLocks is called when the master has agreed to an offer that a request carried, and does what
// that asks for. Where the lease is not what it was then, done is false.
func (c delegator) AcceptLocks(offer filelock.Offer, ino proto.InodeID, l Lock, wait bool) (done bool, err error) {
	c.leases.mu.Lock()
	defer c.leases.mu.Unlock()
	h := c.leases.keepsLocks(ino)
	if h == nil || (filelock.Offer{Lease: h, Downgrades: h.spell, Suspensions: c.leases.suspensions}) != offer {
		return false, nil
	}
	h.locks = locksHere
	return c.locks.Decide(ino, l, wait)
}

// HandOverLocks has the master take the locks of a file over that are here.
func (c delegator) HandOverLocks(ctx context.Context, ino proto.InodeID) error {
	c.leases.mu.Lock()
	defer c.leases.mu.Unlock()
	if h := c.leases.held[ino]; h != nil {
		return c.handLocksOf(ctx, h)
	}
	return nil
}

// handLocksOf needs leases.mu, and lets it go meanwhile. What the master refuses for good is lost, as
// what it refuses of a Hello is.
func (c *Client) handLocksOf(ctx context.Context, h *lease) error {
	l := c.leases
	if h.locks == locksAtMaster {
		return nil
	}
	defer context.AfterFunc(ctx, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.changed.Broadcast()
	})()
	for h.locks != locksAtMaster {
		list := c.locks.Of(h.ino)
		switch {
		case ctx.Err() != nil:
			return wire.Interrupted(ctx, "hand over locks")
		case h.handing:
			l.changed.Wait()
		case len(list) == 0:
			h.locks = locksAtMaster
		default:
			h.locks, h.handing = locksLeaving, true
			session := l.session
			l.mu.Unlock()
			err := c.sessions.HandLocks(ctx, session, h.ino, list)
			l.mu.Lock()
			h.handing = false
			l.changed.Broadcast()
			if wire.Transient(err) {
				return err
			}
			h.locks = locksAtMaster
		}
	}
	return nil
}

// hasLocks tells whether locks of a lease's file are to be handed over.
func (l *leases) hasLocks(h *lease) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return h.locks != locksAtMaster
}

// leaveLocks hands the locks of a file over whose lease is being given back; leases.mu is
// held, and let go meanwhile.
func (c *Client) leaveLocks(h *lease) {
	for !h.recall.lost && c.handLocksOf(c.background, h) != nil && c.background.Err() == nil {
	}
}
