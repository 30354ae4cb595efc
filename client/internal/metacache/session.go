package metacache

import (
	"time"

	"github.com/distrifs/distrifs/client/internal/diskcache"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// validity is the cache's view of the session that holds its leases.
//
// Leases are valid for a while after the last answered keepalive was sent (L8). Past that, nothing
// is served and the kernel's caches are emptied. If the session continues, so do its leases: nobody
// could act against them while they were not returned. A new session or a restarted master knows
// none of them, except the exclusive ones that a resuming Hello claims.
type validity struct {
	id         proto.SessionID
	epoch      uint64        // of the master
	leaseTime  time.Duration // 0 if the master grants no leases
	validUntil time.Time     // boottime
	chunkSize  uint64
	history    diskcache.History // before epoch

	resuming bool                   // a Hello is in flight
	lostAt   time.Time              // when the invalidations began that this Hello waits for
	resumes  uint64                 // Hellos so far
	claimed  map[proto.InodeID]bool // by that Hello
	refusal  error                  // why no Welcome is to be expected
	leaving  bool                   // another process is about to take over; see succession.go

	oldest  uint64 // replies to requests that began before this clock grant nothing
	recalls recallLog
}

// Suspend prepares a Hello that resumes the session, and returns the exclusive leases to claim.
// Shared leases are invalid until the Welcome: a restarted master admits writers as soon as it has
// heard from every client.
func (c *Cache) Suspend() (claims []uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := &c.session
	retry := s.resuming
	if !retry {
		s.lostAt = time.Now()
	}
	s.resuming, s.claimed = true, map[proto.InodeID]bool{}
	s.resumes++
	c.returned = nil // the master repeats its recalls
	claim := func(ino proto.InodeID) {
		claims, s.claimed[ino] = append(claims, uint64(ino)), true
	}
	for ino, l := range c.held {
		if l.exclusive() && !l.lost() {
			claim(ino)
		}
		if l.spending == spent {
			l.spending = spentButClaimed
		}
		if l.recall != nil {
			l.recall.number = 0 // a new master would take it for one of its own
		}
	}
	for _, l := range c.rangeLeases {
		if l.recall != nil {
			l.recall.number = 0
		}
	}
	c.searchable.Purge()
	c.pool.each(claim)
	// A master may refuse Hellos faster than the kernel drops its caches, so retries must not add
	// the same work again.
	c.discardKernel(func(l *lease) bool {
		if l.exclusive() || retry && l.kernel.suspended {
			return false
		}
		l.kernel.suspended = true
		return true
	})
	return claims
}

// AwaitInvalidation delays a Hello until the kernel's caches are invalidated, because the Hello
// lets a restarted master admit writers. After one lease time the master does so anyway.
//
// That time is shared by all attempts until a Welcome. An invalidation may wait for a write that needs
// the session, and a Hello that is always late would never find the leader that it was meant for.
func (c *Cache) AwaitInvalidation() {
	c.mu.Lock()
	timeout := c.session.leaseTime
	if c.session.resuming {
		timeout -= time.Since(c.session.lostAt)
	}
	c.mu.Unlock()
	c.kernel.Wait(timeout)
}

// Established takes the Welcome for a Hello that was sent at the given boottime.
func (c *Cache) Established(w *pb.Welcome, sent time.Time, resumed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := &c.session
	s.leaseTime, s.refusal = time.Duration(w.LeaseMs)*time.Millisecond, nil
	s.chunkSize, s.history = w.ChunkSize, historyOf(w)
	c.enabled.Store(c.cfg.Leases && s.leaseTime > 0)
	switch {
	case !resumed:
		c.pool.clear()
		c.loseRangeLeases()
		c.lose(everyLease)
	case w.Epoch != s.epoch:
		c.lose(func(l *lease) bool { return !l.exclusive() || !s.claimed[l.ino] })
	}
	if !c.Enabled() { // no write would respect them any more
		for ino := range c.rangeLeases {
			c.recallRanges(ino, &pb.Recall{})
		}
	}
	s.id, s.epoch, s.resuming, s.claimed = proto.SessionID(w.Session), w.Epoch, false, nil
	c.renew(sent)
}

// Refused fails the callers that wait for a lease, until the next Welcome.
func (c *Cache) Refused(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.session.refusal = err
	c.changed.Broadcast()
}

// Expire ends the session's leases. In the same step it empties the queue, so that the operations
// that it returns match the change counters.
func (c *Cache) Expire() session.Pending {
	c.mu.Lock()
	defer c.mu.Unlock()
	pending := session.Pending{Changes: map[proto.InodeID]uint64{}}
	pending.Ops, pending.Durable = c.cfg.Queue.Expire()
	for ino, l := range c.held {
		if l.exclusive() && l.hasAttr {
			pending.Changes[ino] = l.attr.Change
		}
	}
	c.loseRangeLeases()
	c.lose(everyLease)
	c.session.validUntil, c.session.lostAt, c.returned = time.Time{}, time.Now(), nil
	syncx.Notify(c.validity)
	c.pool.clear()
	c.changed.Broadcast()
	return pending
}

// DiscardExclusive invalidates everything that queued operations may have changed. It calls abort,
// which must empty the queue, atomically with that. If abort returns false, nothing happens.
func (c *Cache) DiscardExclusive(abort func() bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !abort() {
		return
	}
	c.discardKernel((*lease).exclusive)
	for _, l := range c.held {
		if l.exclusive() {
			c.invalidate(l)
		}
	}
}

func everyLease(*lease) bool { return true }

// lose ends the leases that a new master or session does not know, and voids grants in flight.
func (c *Cache) lose(lost func(*lease) bool) {
	c.discardKernel(lost)
	for _, l := range c.held {
		if !lost(l) {
			if l.locks == locksDelegated { // the Hello carried them
				l.locks = locksAtMaster
			}
			continue
		}
		l.locks = locksAtMaster
		if l.recall != nil {
			l.recall.lost = true // the recall removes it
		} else {
			c.remove(l)
		}
	}
	c.searchable.Purge()
	c.session.oldest, c.session.recalls = c.tick(), recallLog{}
}

// Renewed extends the leases after the answer to a keepalive that was sent at the given boottime.
func (c *Cache) Renewed(sent time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.renew(sent)
}

func (c *Cache) renew(sent time.Time) {
	// The client's lease ends early, to leave time for invalidating the kernel's caches.
	s := &c.session
	if end := sent.Add(s.leaseTime - s.leaseTime/8); end.After(s.validUntil) {
		s.validUntil = end
		syncx.Notify(c.validity)
	}
	c.kernel.Trim()
	c.changed.Broadcast()
}
