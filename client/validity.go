package client

import (
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Leases are valid until a while after the last KeepAlive was sent that the master has
// answered (L8). When that has passed everything cached counts as unknown, and the kernel's
// caches have been invalidated (watchExpiry). Times are those of package boottime. A session that goes on
// afterwards has its leases still: while they were not returned nobody could do what they
// exclude. A session that ended, or a master that was started anew, knows nothing of
// them; but for the exclusive ones, which are claimed when the session resumes.

// maxKernelTTL is how long the kernel is told at most that something is right.
const maxKernelTTL = 10 * time.Second

// validFor tells whether what a lease covers may be used now; l.mu is held.
func (l *leases) validFor(h *lease) bool { return l.validAt(h, boottime.Now()) }

// validAt is validFor where the time is known.
func (l *leases) validAt(h *lease, now time.Time) bool {
	return now.Before(l.until) && !h.isLost() && !(l.suspended && h.mode != pb.LeaseMode_LEASE_EXCLUSIVE)
}

// Suspend is called before a Hello that resumes a session: the master may have been
// started anew, and lets others go on when it has heard of everybody. It gives the
// inodes to be claimed.
func (l *leases) Suspend() (exclusive []uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.suspended = true
	l.suspensions++
	l.returned = nil // the master asks again for what it wants
	l.claimed = map[proto.InodeID]bool{}
	for ino, h := range l.held {
		if h.writes() && !h.isLost() {
			exclusive = append(exclusive, uint64(ino))
			l.claimed[ino] = true
		}
	}
	l.discard(func(h *lease) bool { return !h.writes() })
	l.pool.each(func(ino proto.InodeID) { exclusive = append(exclusive, uint64(ino)) })
	return exclusive
}

// untell invalidates the kernel's attributes of an inode soon; l.mu is held. The kernel may wait
// for reads of an inode that it is evicting, so this is done in a goroutine that nobody waits for.
func (l *leases) untell(h *lease) {
	if !h.told {
		return
	}
	h.told = false
	l.untold = append(l.untold, h.ino)
	if len(l.untold) == 1 {
		go l.dropUntold()
	}
}

func (l *leases) dropUntold() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.untold) > 0 {
		list, caches := l.untold, l.caches
		l.mu.Unlock()
		for _, ino := range list {
			caches.DropAttrs(ino)
		}
		l.mu.Lock()
		l.untold = l.untold[len(list):]
	}
	l.untold = nil
	l.changed.Broadcast()
}

// AwaitInvalidation delays a Hello until the kernel's caches are invalidated, because the Hello lets a
// restarted master admit writers. After one lease time the master does so anyway.
func (l *leases) AwaitInvalidation() {
	l.mu.Lock()
	defer l.mu.Unlock()
	late := false
	timer := time.AfterFunc(l.duration, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		late = true
		l.changed.Broadcast()
	})
	defer timer.Stop()
	for (l.discarding > 0 || len(l.untold) > 0) && !late {
		l.changed.Wait()
	}
}

// Established is called when a Hello, sent at that time, was answered. resumed: the session
// is the one there was.
func (l *leases) Established(w *pb.Welcome, sent time.Time, resumed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.duration = time.Duration(w.LeaseMs) * time.Millisecond
	l.granting.Store(l.wanted && l.duration > 0)
	if !resumed {
		l.pool = pool{asking: l.pool.asking}
	}
	if w.Epoch != l.epoch || !resumed {
		lost := func(h *lease) bool { return !resumed || !h.writes() || !l.claimed[h.ino] }
		l.discard(lost)
		for _, h := range l.held {
			if !lost(h) {
				if h.locks == locksHere { // the Hello had them
					h.locks = locksAtMaster
				}
				continue
			}
			l.lose(h)
		}
		l.startAnew()
	}
	l.session, l.epoch, l.suspended, l.claimed = proto.SessionID(w.Session), w.Epoch, false, nil
	l.renewLocked(sent)
}

// lose ends a lease that the master does not know any more; l.mu is held. A recall of
// it that is being carried out finds it gone.
func (l *leases) lose(h *lease) {
	h.locks = locksAtMaster
	if h.recall != nil {
		h.recall.lost = true
		return
	}
	l.remove(h)
}

// Expire is called when the session has ended, and all its leases with it.
func (l *leases) Expire() session.Pending {
	l.mu.Lock()
	defer l.mu.Unlock()
	pending := session.Pending{Changes: map[proto.InodeID]uint64{}}
	pending.Ops, pending.Durable = l.queue.Expire()
	for ino, h := range l.held {
		if h.writes() && h.hasAttr {
			pending.Changes[ino] = h.attr.Change
		}
	}
	l.discard(anyLease)
	for _, h := range l.held {
		l.lose(h)
	}
	l.until = time.Time{}
	l.returned = nil
	l.pool = pool{asking: l.pool.asking}
	l.startAnew()
	l.changed.Broadcast()
	return pending
}

// DiscardExclusive implements writeback.Cache.
func (l *leases) DiscardExclusive(abort func() bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !abort() {
		return
	}
	l.discard((*lease).writes)
	for _, h := range l.held {
		if h.writes() {
			l.unlearn(h)
		}
	}
}

// startAnew voids the grants of answers that are on their way from a master, or to a
// session, that is no more; the numbers of recalls begin anew. l.mu is held.
func (l *leases) startAnew() {
	l.clock++
	l.oldest = l.clock
	l.recalls = recallLog{}
}

// Renewed is called when a KeepAlive, sent at that time, was answered.
func (l *leases) Renewed(sent time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.renewLocked(sent)
}

func (l *leases) renewLocked(sent time.Time) {
	// Leases end early here, to leave time for the invalidation of the kernel's caches.
	if end := sent.Add(l.duration - l.duration/8); end.After(l.until) {
		l.until = end
	}
	l.dropTold(time.Now())
	l.changed.Broadcast()
}

// ttl is how long the kernel may keep attributes that were answered: 0 if no lease
// covers them any more.
func (l *leases) ttl(attr *Attr) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	ttl := min(l.until.Sub(boottime.Now()), maxKernelTTL)
	if ttl <= 0 || l.suspended || !tell(attr) {
		return 0
	}
	return ttl
}

// leaseIn returns the lease that covered attributes, or nil.
func leaseIn(a *Attr) *lease {
	h, _ := fstypes.LeaseOf(a).(*lease)
	return h
}

// tell notes that the kernel is told of attributes; false: no lease covers them any more. leases.mu is held.
func tell(a *Attr) bool {
	h := leaseIn(a)
	if h == nil || h.gone || h.leaves() {
		return false
	}
	if h.hasAttr && h.attr.Change > a.Change { // this client has changed it since
		return false
	}
	h.told, h.inKernel, h.written = true, true, false
	return true
}

// current returns the valid lease on an inode, or nil.
func (l *leases) current(ino proto.InodeID) *lease {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.usable(ino)
}

// covers tells whether an inode is as this client knows it.
func (l *leases) covers(ino proto.InodeID) bool { return l.current(ino) != nil }

// keeps tells whether pages of an inode that are read now may be kept.
func (l *leases) keeps(ino proto.InodeID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.generation(ino) != 0 && l.held[ino] != nil && !l.held[ino].leaves()
}

// leaves tells whether the lease is being given back altogether; leases.mu is held.
func (h *lease) leaves() bool {
	return h.isLost() || h.recall != nil && h.recall.keep == pb.LeaseMode_LEASE_NONE
}

// isLost tells whether the lease ended during a recall that is still running; leases.mu is held.
func (h *lease) isLost() bool { return h.recall != nil && h.recall.lost }
