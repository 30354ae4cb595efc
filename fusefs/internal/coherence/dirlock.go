package coherence

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/fusefs/internal/backend"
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
		s.kernel.ExpireEntry(dir, noName)
		return true
	}
	if name != "" && s.kernel.ExpireEntry(dir, name) {
		return true
	}
	last := ""
	s.nodes.with(dir, func(n *nodeState) {
		if n.dir != nil {
			last = n.dir.lastName
		}
	})
	return last != "" && last != name && s.kernel.ExpireEntry(dir, last)
}

// awaitUnlock is awaitLock for a caller that needs no proof. It falls back on the requests that it
// knows to hold the lock.
func (s *Tracker) awaitUnlock(at backend.Entry) {
	dir := s.Node(at.Dir)
	if s.awaitLock(dir, at.Name) {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), renameWait)
	defer cancel()
	s.poll(ctx, func() bool {
		changing := false
		s.nodes.with(dir, func(n *nodeState) { changing = n.dirOf().changer.active > 0 })
		return !changing
	})
	time.Sleep(unlockTime)
}

// clearTarget keeps a hidden caller from getting a second decoy at an entry, although the lost names
// may have no dentries left. The first decoy has one, and a rename holds its target's lock too. Other
// lookups replace that dentry, so it may be missing for a moment.
func (s *Tracker) clearTarget(at backend.Entry, clock uint64) {
	ctx, cancel := context.WithTimeout(context.Background(), forgetWait)
	defer cancel()
	dir := s.Node(at.Dir)
	if s.poll(ctx, func() bool { return s.awaitLock(dir, at.Name) }) {
		s.nodes.with(dir, func(n *nodeState) { n.dirOf().clearedAt = max(n.dirOf().clearedAt, clock) })
	}
}
