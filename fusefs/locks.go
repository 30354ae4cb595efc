package fusefs

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/coherence"
	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/proto"
)

// The kernel identifies a lock's owner by a number: that of the process's descriptor table for
// fcntl(2), and that of the open file for flock(2) and OFD locks. It reports
//
//	any close(2):                         FLUSH with the process's number
//	the last close of a file with flock:  RELEASE with the file's number
//	any other last close:                 RELEASE alone
//
// OFD locks look like fcntl locks. So a handle records the owners that locked through it and
// removes each at its FLUSH. Any that is left at RELEASE is the open file itself.

// lockOwners are the owners of the locks requested through a handle.
type lockOwners struct {
	mu     sync.Mutex
	owners map[succession.Owner]succession.Ref // nil: none
}

// addOwner records an owner, also for a successor. It fails if the handle's user has too many.
func (h *fileHandle) addOwner(s *fileSystem, handle uint64, owner succession.Owner) (ok bool) {
	o, records := &h.lockers, s.marker.owners
	o.mu.Lock()
	defer o.mu.Unlock()
	if _, known := o.owners[owner]; known {
		return true
	}
	if !s.ownerShares.take(h.user) {
		return false
	}
	var flock uint64
	if owner.Flock {
		flock = 1
	}
	r := records.Add(handle, owner.ID, flock)
	if ok = r != 0 || records == nil; ok {
		o.put(owner, r)
	} else {
		s.ownerShares.add(h.user, -1)
	}
	return ok
}

// put needs o.mu, unless it precedes all requests.
func (o *lockOwners) put(owner succession.Owner, r succession.Ref) {
	if o.owners == nil {
		o.owners = map[succession.Owner]succession.Ref{}
	}
	o.owners[owner] = r
}

// removeOwner follows the release of the owner's locks, which a successor may have to repeat.
func (h *fileHandle) removeOwner(s *fileSystem, owner succession.Owner) {
	o := &h.lockers
	o.mu.Lock()
	defer o.mu.Unlock()
	if r, known := o.owners[owner]; known {
		s.marker.owners.Free(r)
		s.ownerShares.add(h.user, -1)
		delete(o.owners, owner)
	}
}

func (o *lockOwners) list() []succession.Owner {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Collect(maps.Keys(o.owners))
}

func lockOf(in *fuse.LkIn) (l client.Lock, ok bool) {
	l = client.Lock{Owner: in.Owner, Flock: in.LkFlags&fuse.LK_FLOCK != 0, Start: in.Lk.Start, End: in.Lk.End, Process: in.Lk.Pid}
	switch in.Lk.Typ {
	case unix.F_RDLCK:
		l.Mode = client.LockShared
	case unix.F_WRLCK:
		l.Mode = client.LockExclusive
	case unix.F_UNLCK:
		l.Mode = client.LockNone
	default:
		return l, false
	}
	return l, true
}

// GetLk implements fuse.RawFileSystem: fcntl(F_GETLK).
func (s *fileSystem) GetLk(cancel <-chan struct{}, in *fuse.LkIn, out *fuse.LkOut) fuse.Status {
	h, ok := s.files.get(in.Fh)
	l, valid := lockOf(in)
	if !ok || !valid {
		return fuse.EINVAL
	}
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	before := s.unlocks.done()
	other, found, err := h.file.TestLock(ctx, l)
	if found && s.releasedSince(ctx, before, &in.InHeader) {
		other, found, err = h.file.TestLock(ctx, l)
	}
	if err == nil && announcesIndexUser(h, l) {
		err = s.checkCoherent(h)
	}
	if err != nil {
		return s.status(err)
	}
	out.Lk = fuse.FileLock{Start: other.Start, End: other.End, Typ: unix.F_UNLCK, Pid: other.Process}
	switch {
	case found && other.Mode == client.LockShared:
		out.Lk.Typ = unix.F_RDLCK
	case found:
		out.Lk.Typ = unix.F_WRLCK
	}
	return fuse.OK
}

// SetLk implements fuse.RawFileSystem: fcntl(F_SETLK), flock with LOCK_NB.
func (s *fileSystem) SetLk(cancel <-chan struct{}, in *fuse.LkIn) fuse.Status {
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	return s.setLock(ctx, in, false)
}

// SetLkw implements fuse.RawFileSystem: fcntl(F_SETLKW), flock. Unlike other calls it may wait
// forever, and any signal ends it, because programs give up by alarm(2). The kernel restarts it if
// the handler has SA_RESTART.
func (s *fileSystem) SetLkw(cancel <-chan struct{}, in *fuse.LkIn) fuse.Status {
	if in.Lk.Typ == unix.F_UNLCK { // it waits for no lock, and a signal must not cut its work short
		return s.SetLk(cancel, in)
	}
	for {
		ctx := s.beginInterruptible(cancel, &in.InHeader)
		wait := s.lockWaits.add(ctx)
		status, paused := fuse.EINTR, s.requests.Paused()
		if !paused {
			status = s.setLock(ctx, in, true)
		}
		_, listed := s.lockWaits.remove(wait)
		if ctx.end(); status != fuse.EINTR || listed && !paused {
			return status
		}
		s.requests.SetAside(in.Unique, func() {})
	}
}

// interruptLockWaits ends the calls that may be waiting for a lock. They would hold up a handover for
// good, so they leave the master's queue and are repeated afterwards, by this process or its successor.
func (s *fileSystem) interruptLockWaits() {
	for wait, c := range s.lockWaits.all() {
		s.lockWaits.remove(wait)
		c.context()
		c.cancel()
	}
}

func (s *fileSystem) setLock(ctx *call, in *fuse.LkIn, wait bool) fuse.Status {
	h, ok := s.files.get(in.Fh)
	l, valid := lockOf(in)
	if !ok || !valid {
		return fuse.EINVAL
	}
	if owner := (lockOwner{in.NodeId, l.Owner}); l.Mode == client.LockNone {
		h.calls.Add(1)
		defer h.calls.Done()
		s.leaving.begin(owner)
		defer s.leaving.end(owner)
	} else if !s.leaving.await(ctx, owner) { // a late release would take the new lock along
		return fuse.EINTR
	}
	if l.Mode != client.LockNone { // a handle that has lost data still has its locks to release
		s.limitLock(ctx, h)
		if err := s.marker.ready(ctx, h); err != nil {
			return s.status(err)
		}
		if !h.addOwner(s, in.Fh, succession.Owner{ID: l.Owner, Flock: l.Flock}) {
			return fuse.Status(unix.ENOLCK)
		}
	}
	defer s.marker.locksChanged(h)
	l.User = s.backend.User(&in.Caller)
	if l.Mode != client.LockExclusive { // it releases or may downgrade a lock
		s.beforeUnlock(&ctx.req, h)
	}
	if err := s.beforeIndexLock(ctx, h, l); err != nil {
		return s.status(err)
	}
	h.lockModes.Or(1 << l.Mode)
	l = withCheckedMark(ctx, h, l)
	before := s.unlocks.done()
	mayWait := wait && l.Mode != client.LockNone && s.waitShares.take(l.User)
	if mayWait {
		defer s.waitShares.add(l.User, -1)
	}
	seen, err := h.file.SetLock(ctx, l, mayWait)
	if proto.KindOf(err) == proto.Conflict && s.releasedSince(ctx, before, &in.InHeader) {
		seen, err = h.file.SetLock(ctx, l, mayWait)
	}
	if proto.KindOf(err) == proto.Conflict && wait && !mayWait {
		return fuse.Status(unix.ENOLCK)
	}
	if proto.KindOf(err) == proto.Conflict {
		seen, err = awaitReadMark(ctx, h, l, err)
	}
	if err != nil || l.Mode == client.LockNone {
		return s.status(err)
	}
	if err := s.afterIndexLock(ctx, h, l); err != nil {
		l.Mode = client.LockNone
		_, undo := h.file.SetLock(ctx, l, false)
		return s.status(errors.Join(err, undo))
	}
	s.caches.Locked(&ctx.req, h.caches, seen)
	s.markChecked(ctx, h, l)
	return fuse.OK
}

// beforeUnlock writes back the stores to mappings that a lock of the handle may have covered.
func (s *fileSystem) beforeUnlock(req *coherence.Request, h *fileHandle) {
	modes := h.lockModes.Load() &^ (1 << client.LockNone)
	if modes == 0 {
		return
	}
	if s.limits.On() {
		defer s.limits.Yield(h.node)()
	}
	s.caches.Unlocking(req, modes&(1<<client.LockExclusive) != 0)
}

// closedBy releases all fcntl locks that a process holds on a file, through any handle, as POSIX
// requires at close.
func (s *fileSystem) closedBy(ctx context.Context, h *fileHandle, owner uint64) {
	s.unlock(ctx, h, owner, false)
	if h.removeOwner(s, succession.Owner{ID: owner}); h.lockModes.Load() != 0 {
		s.marker.locksChanged(h)
	}
}

// unlock does not fail the close: the client retries a failed release.
func (s *fileSystem) unlock(ctx context.Context, h *fileHandle, owner uint64, flock bool) {
	if err := h.file.Unlock(ctx, owner, flock); err != nil {
		s.log.Warn("cannot release a lock at close; retrying", "inode", h.file.Attr().Inode, "error", err)
	}
}

// releasedSince waits for the RELEASEs sent before a request, and reports whether any ended.
func (s *fileSystem) releasedSince(ctx context.Context, before uint64, header *fuse.InHeader) bool {
	s.requests.AwaitEarlier(ctx, header.Unique)
	return s.unlocks.await(ctx, header.NodeId) && s.unlocks.done() != before
}

// unlockReleased releases the locks that the open file itself owns.
func (s *fileSystem) unlockReleased(h *fileHandle, in *fuse.ReleaseIn) {
	owners := h.lockers.list()
	if len(owners) > 0 { // a mapping can keep the file open, and be stored to, after its last close
		s.beforeUnlock(&coherence.Request{Context: context.Background(), Number: in.Unique}, h)
	}
	if in.ReleaseFlags&fuse.FUSE_RELEASE_FLOCK_UNLOCK != 0 {
		s.unlock(context.Background(), h, in.LockOwner, true)
	}
	for _, owner := range owners {
		if !owner.Flock {
			s.unlock(context.Background(), h, owner.ID, false)
		}
		h.removeOwner(s, owner)
	}
}
