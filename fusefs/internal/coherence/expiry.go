package coherence

import (
	"context"
	"slices"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// Expiring an entry takes its directory's lock. A call that changes the directory holds that lock
// while it waits for the master, which may be waiting for the recall that needs the expiry.
//
// But no path walk uses an entry before it has checked the directory's permissions (may_lookup), and
// attributes are invalidated without the lock. So such a directory is fenced: its attributes are
// invalid, and GETATTR waits until the entries have expired. The recall need not. A walk that is
// already past the check began before the recall ended, so it may still see the old entries.
//
// A call that was queued for the lock checks permissions again while it holds it (may_create,
// may_delete), with the same request, and then stalls until the entries time out. That is safe but
// slow, so a directory that several threads change is fenced only if one of them is stuck.

const (
	crowdedTime = 250 * time.Millisecond // after a change by another thread
	stuckTime   = 20 * time.Millisecond
)

// Entries are entries of one directory that the kernel must stop using; see the client's package
// kernelcache, which declares the same type.
type Entries = interface {
	Names() []string
	Timeout() time.Time
	Inode(name string) proto.InodeID
	Waited()
	Expired()
}

// expiry is a set of entries that are being expired. nodeTable.mu guards fenced.
type expiry struct {
	Entries
	fenced bool
	safe   chan struct{} // closed when fenced is set
	done   chan struct{}
}

// changer is the last request that changed a directory with the kernel's lock held.
type changer struct {
	thread  uint32
	began   time.Time
	active  int
	crowded time.Time // until then, other threads may be queued for the lock
}

// locksDirectory reports whether the kernel holds the lock of a request's node, a directory.
func locksDirectory(opcode uint32) bool {
	const symlink, mknod, mkdir, unlink, rmdir, rename, link, create, rename2 = 6, 8, 9, 10, 11, 12, 13, 35, 45
	switch opcode {
	case symlink, mknod, mkdir, unlink, rmdir, rename, link, create, rename2:
		return true
	}
	return false
}

// beginChange records that a request's caller holds a directory's lock, until the request ends.
func (s *Tracker) beginChange(ctx *Request, dir uint64) {
	now := s.now()
	s.nodes.with(dir, func(n *nodeState) {
		d := n.dirOf()
		c := &d.changer
		if c.thread != ctx.Thread && now.Sub(c.began) < crowdedTime {
			c.crowded = now.Add(crowdedTime)
		}
		c.thread, c.began, c.active = ctx.Thread, now, c.active+1
		d.change.applied() // the previous one has released the lock
		d.change = ownChange{pending: true, request: ctx.Number}
		ctx.changing = append(ctx.changing, d)
		if !now.Before(c.crowded) {
			for _, e := range d.expiries {
				s.nodes.fence(d, e)
			}
		}
	})
}

func (t *nodeTable) endChanges(dirs []*dirState) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, d := range dirs {
		d.changer.active--
	}
}

// fence needs t.mu. The entries may be stale from now on, so it counts as a probe (samefile.go).
func (t *nodeTable) fence(d *dirState, e *expiry) {
	if !e.fenced {
		e.fenced = true
		t.fences.Add(1)
		d.probes, d.probedAt = d.probes+1, t.clock.Add(1)
		close(e.safe)
	}
}

func (d *dirState) isFenced() bool {
	return d.change.isFenced() || slices.ContainsFunc(d.expiries, func(e *expiry) bool { return e.fenced })
}

// startExpiry expires entries in the background. It returns nil if the kernel has no such directory.
func (s *Tracker) startExpiry(dir uint64, entries Entries) (d *dirState, e *expiry) {
	e = &expiry{Entries: entries, safe: make(chan struct{}), done: make(chan struct{})}
	s.nodes.with(dir, func(n *nodeState) {
		d = n.dirOf()
		d.expiries = append(d.expiries, e)
	})
	if d == nil {
		return nil, nil
	}
	go func() {
		for _, name := range e.Names() {
			s.expireEntry(dir, name)
		}
		e.Expired()
		s.nodes.mu.Lock()
		defer s.nodes.mu.Unlock()
		d.expiries = slices.DeleteFunc(d.expiries, func(other *expiry) bool { return other == e })
		if e.fenced {
			s.nodes.fences.Add(-1)
			d.probes--
		}
		close(e.done)
	}()
	return d, e
}

// fenceIf fences a directory for an expiry that has not ended, if its changer meets a condition.
func (t *nodeTable) fenceIf(d *dirState, e *expiry, condition func(*changer) bool) (fenced bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if fenced = slices.Contains(d.expiries, e) && condition(&d.changer); fenced {
		t.fence(d, e)
	}
	return fenced
}

// ExpireEntries returns when no path walk that begins later can use the entries.
func (s *Tracker) ExpireEntries(ctx context.Context, dir proto.InodeID, entries Entries) {
	d, e := s.startExpiry(s.Node(dir), entries)
	if d == nil {
		return
	}
	s.nodes.fenceIf(d, e, func(c *changer) bool { return c.active > 0 && !s.now().Before(c.crowded) })
	for {
		select {
		case <-e.done:
			return
		case <-e.safe:
			s.invalidateAttrs(ctx, s.Node(dir))
			return
		case <-time.After(min(stuckTime, e.Timeout().Sub(s.now()))):
		}
		if syncx.IsClosed(e.done) || syncx.IsClosed(e.safe) { // the process was slow, and the timer did not help
			continue
		}
		if !s.now().Before(e.Timeout()) {
			e.Waited()
			// The lock's holder may have used an entry after an earlier probe, such as that of Discard.
			s.nodes.with(s.Node(dir), func(*nodeState) { d.cachedNames = true })
			s.probe(s.Node(dir))
			return
		}
		if s.nodes.fenceIf(d, e, func(c *changer) bool { return c.active > 0 && s.now().Sub(c.began) >= stuckTime }) {
			e.Waited()
		}
	}
}

// ExpireMoved is ExpireEntries for the name that the rename in progress is about to give an entry.
// The rename holds the lock, so the expiry follows it.
func (s *Tracker) ExpireMoved(ctx context.Context, dir proto.InodeID, entries Entries) {
	s.expireMoved(ctx, s.Node(dir), entries)
}

func (s *Tracker) expireMoved(ctx context.Context, dir uint64, entries Entries) {
	if d, e := s.startExpiry(dir, entries); d != nil {
		s.nodes.fenceIf(d, e, func(*changer) bool { return true })
		s.invalidateAttrs(ctx, dir)
	}
}

// movedEntry is the Entries for a dentry that takes its timeout into an alias, where no recall expires it.
type movedEntry struct {
	name    string
	timeout time.Time
}

func (e movedEntry) Names() []string          { return []string{e.name} }
func (e movedEntry) Timeout() time.Time       { return e.timeout }
func (movedEntry) Inode(string) proto.InodeID { return 0 }
func (movedEntry) Waited()                    {}
func (movedEntry) Expired()                   {}

// fencesOf returns the expiries for which a directory is fenced.
func (t *nodeTable) fencesOf(dir uint64) (list []*expiry) {
	if t.fences.Load() == 0 {
		return nil
	}
	t.with(dir, func(n *nodeState) {
		if n.dir != nil {
			list = slices.DeleteFunc(slices.Clone(n.dir.expiries), func(e *expiry) bool { return !e.fenced })
		}
	})
	return list
}

// awaitMisnamed waits out the timeout of a dentry that a rename is about to move, if another mount
// has meanwhile given its name to another inode. A walk that is past the fence could use it.
func (s *Tracker) awaitMisnamed(ctx *Request, from Place, moved proto.InodeID) {
	for _, e := range s.nodes.fencesOf(from.Dir) {
		if slices.Contains(e.Names(), from.Name) && e.Inode(from.Name) != moved {
			s.awaitExpiry(ctx, e)
		}
	}
}

// AwaitFence precedes the handling of a GETATTR.
func (s *Tracker) AwaitFence(ctx *Request, node uint64) {
	s.awaitChange(ctx, node)
	for _, e := range s.nodes.fencesOf(node) {
		s.awaitExpiry(ctx, e)
	}
}

// awaitExpiry cannot be interrupted. It waits for the timeout of an entry at most.
func (s *Tracker) awaitExpiry(ctx *Request, e *expiry) {
	if left := e.Timeout().Sub(s.now()); left > 0 {
		s.kernel.WillBlock(ctx.Number)
		select {
		case <-e.done:
		case <-time.After(left):
			if !syncx.IsClosed(e.done) {
				e.Waited()
			}
		}
	}
}
