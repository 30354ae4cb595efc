package coherence

import (
	"context"
	"time"
)

// An entry notification takes the directory's lock before it looks for the name, so its return shows
// that the lock has been free (fuse_reverse_inval_entry).
//
// From Linux 6.19 to early 7.1 it looks for the name first, and acts only on a positive dentry. It can
// then expire neither a negative entry nor the one that a rename is about to move, so such a kernel
// caches no entries. Its expired dentries remain, and a notification that finds one has had the lock.
// Without one, nothing is known, and the sightings stay (samefile.go).

const noName = "/" // no entry has this name

// awaitLock reports whether a directory's lock has been free during the call. name may have a dentry
// there. Only with weakExpiry can it return false.
func (s *Tracker) awaitLock(dir uint64, name string) (wasFree bool) {
	if !s.weakExpiry {
		s.expireEntry(dir, noName)
		return true
	}
	if name != "" && s.expireEntry(dir, name) {
		return true
	}
	last := ""
	s.nodes.with(dir, func(n *nodeState) {
		if n.dir != nil {
			last = n.dir.lastName
		}
	})
	return last != "" && last != name && s.expireEntry(dir, last)
}

// noteFree is awaitLock that voids the sightings up to a clock.
func (s dentries) noteFree(at Place, clock uint64) (wasFree bool) {
	if wasFree = s.awaitLock(at.Dir, at.Name); wasFree {
		s.nodes.with(at.Dir, func(n *nodeState) { n.dirOf().freeAt = max(n.dirOf().freeAt, clock) })
	}
	return wasFree
}

// expireEntry lets the last attempt to move a dentry out of the directory go first; see moved.go.
func (s *Tracker) expireEntry(dir uint64, name string) (found bool) {
	var moving *reply
	d := &dirState{}
	s.nodes.with(dir, func(n *nodeState) {
		if d := s.nodes.attempt.dentry; d != nil && d.former.Dir == dir {
			moving = s.nodes.attempt.reply
		}
		d = n.dirOf()
		d.notifying.Add(1)
	})
	defer d.notifying.Add(-1)
	s.awaitReply(context.Background(), moving)
	return s.kernel.ExpireEntry(dir, name)
}

// isUnlocked reports whether a lookup at a place is shown in time to hold no lock.
func (s *Tracker) isUnlocked(ctx *Request, at Place) bool {
	free, began := make(chan struct{}), s.nodes.clock.Add(1)
	go func() {
		if s.dentries.noteFree(at, began) {
			close(free)
		}
	}()
	s.kernel.WillBlock(ctx.Number)
	return waitFor(ctx, free, moveWait)
}

func waitFor(ctx context.Context, done <-chan struct{}, atMost time.Duration) bool {
	select {
	case <-done:
		return true
	case <-ctx.Done():
	case <-time.After(atMost):
	}
	return false
}

// clearTarget keeps a hidden caller from getting a second decoy at an entry, although the lost names
// may have no dentries left. The first decoy has one, and a rename holds its target's lock too. Other
// lookups replace that dentry, so it may be missing for a moment.
func (s dentries) clearTarget(at Place, clock uint64) {
	ctx, cancel := context.WithTimeout(context.Background(), moveWait)
	defer cancel()
	if s.poll(ctx, func() bool { return s.awaitLock(at.Dir, at.Name) }) {
		s.nodes.with(at.Dir, func(n *nodeState) { n.dirOf().clearedAt = max(n.dirOf().clearedAt, clock) })
	}
}
