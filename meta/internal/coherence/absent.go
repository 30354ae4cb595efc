package coherence

import (
	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/leases"
	"github.com/distrifs/distrifs/meta/locks"
	"github.com/distrifs/distrifs/proto"
)

// During the grace period, an absent session counts as the holder of all that its footprint covers.
// Requests that conflict with that wait until it resumes or expires; all others proceed.
//
// Footprints cover too much, so one more fact is used: if a resuming session restates an exclusive
// lease, no absent one has any lease on that inode.

// maxWatched bounds Leases.watched. Requests for further inodes may wait needlessly.
const maxWatched = 1 << 16

// CheckGrace ends the grace period if no session is absent. Call it when one resumes or ends.
func (l *Leases) CheckGrace() {
	if l.cfg.Sessions.GraceOver() {
		l.endGrace.Do(func() {
			close(l.graceOver)
			l.update(func(*leases.Table) { l.restated, l.watched = nil, nil })
		})
	}
}

// inGrace reports whether there may be leases that the table does not know.
func (l *Leases) inGrace() bool { return !syncx.IsClosed(l.graceOver) }

// Awaited lists the absent sessions that should expire after one lease time instead of the session
// timeout. That is not known to be enough if leases are disabled.
func (l *Leases) Awaited() []*session.Session {
	if l.disabled() {
		return nil
	}
	return l.cfg.Sessions.Awaited()
}

// restore enters an exclusive lease that a resuming session states. It needs mu.
func (l *Leases) restore(id proto.SessionID, ino proto.InodeID) {
	l.table.Restore(id, ino)
	if l.restated == nil || len(l.restated) >= MaxLeases(l.cfg.Memory) || l.table.Holds(id, ino) != leases.Exclusive {
		return
	}
	l.restated[ino] = true
	if watchers := l.watched[ino]; watchers != nil {
		close(watchers)
		delete(l.watched, ino)
	}
}

// watch returns a channel that is closed when an inode is restated, or nil. It needs mu.
func (l *Leases) watch(ino proto.InodeID) <-chan struct{} {
	if l.watched != nil && l.watched[ino] == nil && len(l.watched) < maxWatched {
		l.watched[ino] = make(chan struct{})
	}
	return l.watched[ino]
}

// conflicting returns the hold of another session that a request has to wait for.
func conflicting(want leases.Want) footprint.Hold {
	if want <= leases.Share {
		return footprint.Written
	}
	return footprint.Cached
}

// leasesKnown reports whether the table has all leases on an inode, whatever the footprints say. It
// needs mu. No lease in a snapshot conflicts with a request.
func (l *Leases) leasesKnown(id proto.SessionID, ino proto.InodeID) bool {
	return !l.inGrace() || ino.InSnapshot() || l.restated[ino] || l.table.Holds(id, ino) == leases.Exclusive
}

// absentConflict reports whether an absent session may have a lease that conflicts with what a
// session wants of an inode. It needs mu.
func (l *Leases) absentConflict(id proto.SessionID, ino proto.InodeID, want leases.Want) bool {
	return !l.leasesKnown(id, ino) && l.cfg.Sessions.AbsentMayHold(conflicting(want), ino)
}

// awaitsAbsent reports whether the request must wait for an absent session, or for a mount's
// write-back (writingback.go). It then leaves the queues, so that requests for its other inodes do not
// wait behind it.
func (c *Claim) awaitsAbsent(t *leases.Table, want leases.Want) bool {
	l, id := c.leases, c.call.SessionID()
	c.absent, c.restated = nil, nil
	for _, ino := range c.covered() {
		if over := l.awaitedWriteBack(id, ino); over != nil && want >= leases.Write {
			c.absent = over
		}
		if l.leasesKnown(id, ino) || c.DataPath && t.HoldsRanges(id, ino) {
			continue
		}
		if over := l.cfg.Sessions.AwaitAbsent(conflicting(want), ino); over != nil {
			c.absent, c.restated = over, l.watch(ino)
		}
	}
	if c.absent != nil {
		t.Release(&c.queued)
		c.stopChanging()
	}
	return c.absent != nil
}

// frozen reports whether an absent session may have locks on a file, granted by the master or
// delegated with the exclusive lease. With await, such sessions are marked as awaited.
func (l *Locks) frozen(ino proto.InodeID, await bool) (frozen bool) {
	holds := []footprint.Hold{footprint.Locked, footprint.Written}
	l.leases.mu.Lock()
	if l.leases.restated[ino] {
		holds = holds[:1]
	}
	l.leases.mu.Unlock()
	for _, hold := range holds {
		if await {
			frozen = l.sessions.AwaitAbsent(hold, ino) != nil || frozen
		} else {
			frozen = frozen || l.sessions.AbsentMayHold(hold, ino)
		}
	}
	return frozen
}

// CheckGrace grants the locks that no absent session may hold. Call it when one resumes or ends.
func (l *Locks) CheckGrace() {
	if l.sessions.GraceOver() {
		l.update((*locks.Table).Thaw)
		return
	}
	l.update(func(t *locks.Table) {
		t.ThawExcept(func(ino proto.InodeID) bool { return l.frozen(ino, false) })
	})
}
