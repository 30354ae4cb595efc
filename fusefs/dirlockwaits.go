package fusefs

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/internal/waits"
	"github.com/distrifs/distrifs/proto"
)

// A request waits until the master has granted the locks that its caller holds on the directories
// above it. For most requests the kernel holds the lock of an inode or a page meanwhile, which would
// stop programs that hold no flock, and recalls. So a call with a path is restarted with ESTALE, and
// waits in the first request of its second walk. That walk also finds the names as the last holder
// has left them. A call that cannot be restarted waits only briefly.

// use describes a request to awaitDirLocks.
type use uint8

const (
	changing  use = 1 << iota // it fails if a lock was lost
	byPath                    // the kernel starts its call again after ESTALE, once
	unhurried                 // the kernel holds no lock for it, and a successor can repeat it
	inPages                   // a recall or the session's recovery may wait for its pages
	ifByPath                  // byPath if /proc shows such a call
	optional                  // it gets errDirBusy rather than wait for another host
	patient                   // with optional: only once the lock has been busy for briefWait
)

const (
	briefWait    = 5 * time.Second  // well below the lease time
	deadlockWait = 20 * time.Second // of a caller with another lock, for which the other host may wait
)

var (
	errRestart  = proto.E(proto.Stale, "wait for", "the lock of a directory", "the call must start again")
	errDirBusy  = proto.E(proto.NoLocks, "wait for", "the lock of a directory", "another host holds it, and this call cannot wait longer")
	errDeadlock = proto.E(proto.Deadlock, "wait for", "the lock of a directory", "another host holds it, and may be waiting for a lock of this program")
)

func useOfOpen(flags uint32) use {
	if flags&unix.O_TRUNC != 0 {
		return changing | byPath
	}
	return byPath
}

// awaitDirLocksToRead lets a READ for the page cache pass, since a recall would wait for its pages.
func (s *fileSystem) awaitDirLocksToRead(ctx *call, in *fuse.ReadIn) error {
	if in.ReadFlags&fuse.READ_LOCKOWNER == 0 {
		return nil
	}
	return s.awaitDirLocks(ctx, unhurried, in.NodeId)
}

// awaitDirLocksToList concerns only the directory itself, which may have been locked since its open.
func (s *fileSystem) awaitDirLocksToList(ctx *call, in *fuse.ReadIn) error {
	if dir := s.inode(in.NodeId); in.Offset == 0 && s.mirrorsLocks(dir) {
		return s.awaitDirLock(ctx, s.dirLockOf(dir, 0), 0, in.Pid)
	}
	return nil
}

// above returns the open directories that may be at or above a node, the outermost first.
func (s *fileSystem) above(node uint64) (dirs []*dirLock) {
	l := &s.dirLocks
	path, complete := s.caches.AppendPath(make([]proto.InodeID, 0, 16), node)
	if !complete {
		return l.all()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, ino := range slices.Backward(path) {
		if d := l.byInode[ino]; d != nil {
			dirs = append(dirs, d)
		}
	}
	return dirs
}

// awaitDirLocks precedes a request's use of nodes. It costs nothing while no directory is open.
func (s *fileSystem) awaitDirLocks(ctx *call, how use, nodes ...uint64) error {
	if s.dirLocks.count.Load() == 0 {
		return nil
	}
	for _, node := range nodes {
		for _, d := range s.above(node) {
			if err := s.awaitDirLock(ctx, d, how, ctx.Thread()); err != nil {
				return err
			}
		}
	}
	if how&byPath != 0 { // its walk is over
		s.dirLocks.update(ctx.Thread(), func(r *restart) { *r = restart{} })
	}
	return nil
}

// awaitDirLocksOf is awaitDirLocks for a change through a handle. Mapped pages have no caller, and
// count as written by the thread that opened the file, or by a lock's holder if that is unknown.
func (s *fileSystem) awaitDirLocksOf(ctx *call, h *fileHandle) error {
	if s.dirLocks.count.Load() == 0 {
		return nil
	}
	for _, d := range s.above(h.node) {
		thread := ctx.Thread()
		if ctx.writesBack {
			if thread = h.opener; s.dirLocks.local.Descends(thread, thread) != procfs.Yes {
				d.mu.Lock()
				s.look(d)
				thread = d.wanted.Process
				d.mu.Unlock()
			}
		}
		if err := s.awaitDirLock(ctx, d, changing|inPages, thread); err != nil {
			return err
		}
	}
	ctx.guardByDirLocks(h)
	return nil
}

// guardByDirLocks makes the client fail a handle's writes if it loses a lock that a request has awaited.
func (c *call) guardByDirLocks(h *fileHandle) {
	for _, lock := range c.dirLocks {
		lock.Guard(h.clientFile())
	}
}

// find looks a name up. If the kernel may have a dentry for a name that exists, the lookup must not
// fail, because the kernel would drop that dentry and the mounts below it.
func (s *fileSystem) find(ctx *call, cred client.Cred, at backend.Entry) (client.Attr, error) {
	busy := s.awaitDirLocks(ctx, optional, ctx.node)
	attr, err := s.backend.Find(ctx, cred, at.Dir, at.Name)
	missing, repeats := proto.KindOf(err) == proto.NotFound, false
	if busy == errDirBusy && missing { // the kernel swallows the error of a revalidation, and looks again
		s.dirLocks.update(ctx.Thread(), func(r *restart) { repeats, r.missed = r.missed == at, at })
	}
	switch {
	case proto.KindOf(err) == proto.Stale:
		s.dirLocks.noteRestart(ctx.Thread())
	case busy != errDirBusy && missing, busy == errDeadlock && !s.caches.MayHaveEntry(at):
		return attr, cmp.Or(busy, err)
	case busy != errDirBusy:
	case (repeats || !s.caches.MayHaveEntry(at)) && s.restartCall(ctx, ifByPath, s.above(ctx.node)...):
		return attr, errRestart
	case err == nil && s.threads.InRestartableLookup(ctx.Thread()) == procfs.No: // EEXIST needs no further request
		_ = s.awaitDirLocks(ctx, optional|patient, ctx.node)
		return s.backend.Find(ctx, cred, at.Dir, at.Name)
	}
	return attr, err
}

// resumeCall precedes the requests of a path walk. It waits if the call was restarted for a lock.
func (s *fileSystem) resumeCall(ctx *call) error {
	l := &s.dirLocks
	if l.count.Load() == 0 {
		return nil
	}
	first, restarted := l.takeRestart(ctx.Thread())
	if !restarted && !s.restart.unanswered[ctx.req.Number] {
		return nil
	}
	for _, d := range append(first, l.all()...) { // it must not hoard the others while it waits
		if err := s.awaitDirLock(ctx, d, unhurried, ctx.Thread()); err != nil {
			return err
		}
	}
	return nil
}

// restart is what is known of a thread's call.
type restart struct {
	spent   bool          // it has had ESTALE, and the kernel would pass on a second one
	pending bool          // its second walk has sent no request yet
	cause   []*dirLock    // the locks for which it starts again
	missed  backend.Entry // its last lookup in vain while another host had the lock
}

// maxRestarting bounds the table, in which a thread that never calls again stays.
const maxRestarting = 1 << 14

// update lets fn change a thread's record.
func (l *dirLocks) update(thread uint32, fn func(*restart)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.restarts[thread]
	if fn(&r); thread == 0 || len(l.byInode) == 0 || !r.spent && r.missed == (backend.Entry{}) {
		delete(l.restarts, thread)
		return
	}
	for other := range l.restarts {
		if len(l.restarts) < maxRestarting {
			break
		}
		delete(l.restarts, other)
	}
	l.restarts[thread] = r
}

// noteRestart precedes ESTALE for any reason.
func (l *dirLocks) noteRestart(thread uint32, cause ...*dirLock) {
	l.update(thread, func(r *restart) { *r = restart{spent: true, pending: true, cause: cause} })
}

func (l *dirLocks) takeRestart(thread uint32) (cause []*dirLock, restarted bool) {
	l.update(thread, func(r *restart) { cause, restarted, r.cause, r.pending = r.cause, r.pending, nil, false })
	return cause, restarted
}

// restarting returns the threads whose second walks a successor will see.
func (l *dirLocks) restarting() []uint32 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(slices.Collect(maps.Keys(l.restarts)), func(thread uint32) bool { return !l.restarts[thread].pending })
}

// needsRestart reports whether a thread's call has used its restart, or may need it for a lock.
func (s *fileSystem) needsRestart(thread uint32) (needs bool) {
	l := &s.dirLocks
	l.update(thread, func(r *restart) { needs = r.spent })
	return needs || l.holdsAny(thread, func(d *dirLock, known bool) bool { return !known || !d.held || d.recent })
}

// holdsAny reports whether a thread has a local lock that meets a condition, which is called with its mu.
func (l *dirLocks) holdsAny(thread uint32, condition func(d *dirLock, known bool) bool) bool {
	return slices.ContainsFunc(l.all(), func(d *dirLock) bool {
		local, known := l.local.HeldBy(d.number, thread)
		d.mu.Lock()
		defer d.mu.Unlock()
		return local.Held && condition(d, known)
	})
}

// restartCall reports whether a request should fail with errRestart, and prepares for that.
func (s *fileSystem) restartCall(ctx *call, how use, cause ...*dirLock) bool {
	l, thread := &s.dirLocks, ctx.Thread()
	if how&byPath == 0 && (how&ifByPath == 0 || s.threads.InRestartableLookup(thread) != procfs.Yes) {
		return false
	}
	if _, restarted := l.takeRestart(thread); restarted || ctx.restarted { // its walk has sent no request
		ctx.restarted = true
		return false
	}
	l.noteRestart(thread, cause...)
	s.caches.DropAttrs(s.inode(s.caches.DirectoryOf(ctx.node))) // so that a walk of one name sends one
	return true
}

// awaitDirLock returns at once unless the thread holds a lock on the directory.
func (s *fileSystem) awaitDirLock(ctx *call, d *dirLock, how use, thread uint32) error {
	var patience <-chan time.Time
	var began time.Time
	for waited := false; ; waited = true {
		local, known := s.dirLocks.local.HeldBy(d.number, thread)
		if !local.Held {
			return nil
		}
		d.mu.Lock()
		err := d.err
		if !known || !d.held {
			s.look(d)
		}
		if !known { // if it still is, the kernel has granted it beside another; see Flocks.Current
			local, known = s.dirLocks.local.HeldBy(d.number, thread)
		}
		if how&inPages != 0 && d.granted == modeOf(local) && d.granted == modeOf(d.wanted) && !d.file.LostLock() {
			d.held = true // the release may be waiting for these pages
		}
		lock, wanted, recent, since, changes := d.file, d.wanted.Held && local.Held, d.recent, d.blocked, d.changes()
		if !known {
			began = cmp.Or(began, time.Now())
			since = began
		}
		blocked, overdue := !since.IsZero(), d.overdue
		ready := known && d.held && !(blocked && how&unhurried != 0) // that can wait for stale pages to go
		if ready && how&(unhurried|byPath) != 0 {
			d.recent = false
		}
		d.mu.Unlock()
		switch {
		case waited && err != nil:
			return err
		case !wanted: // it was released just now
			return nil
		case blocked && overdue && how&(byPath|ifByPath|optional) != 0 && s.holdsOtherLock(thread, d): // its restart may be spent
			return errDeadlock
		case (ready && recent || blocked) && s.restartCall(ctx, how, d):
			return errRestart
		case ready:
			return s.useDirLock(ctx, lock, how)
		case blocked && how&optional != 0 && (how&patient == 0 || time.Since(since) >= briefWait):
			return errDirBusy
		case !blocked:
			patience = nil // an outage of the master is no reason to fail
		case patience == nil && how&unhurried != 0:
			patience = time.After(deadlockWait)
		case ctx.writesBack || how&optional != 0: // one recall or call may need many of them
			patience = time.After(briefWait - time.Since(since))
		case patience == nil:
			patience = time.After(briefWait)
		}
		switch expired := s.awaitChange(ctx, how, changes, patience); {
		case ctx.Err() != nil:
			return proto.Interrupted
		case how&optional != 0:
		case expired && s.restartCall(ctx, how, d): // /proc may not have shown the call before
			return errRestart
		case expired && how&unhurried == 0:
			return s.logRefusal(d, errDirBusy)
		case expired && s.holdsOtherLock(thread, d):
			d.mu.Lock()
			d.overdue = true
			d.mu.Unlock()
			return s.logRefusal(d, errDeadlock)
		case expired:
			patience = nil
		}
	}
}

func (s *fileSystem) awaitChange(ctx *call, how use, changes <-chan struct{}, patience <-chan time.Time) (expired bool) {
	defer waits.Begin(ctx, waits.Lock).End()
	wait := func() {
		select {
		case <-changes:
		case <-ctx.Done():
		case <-patience:
			expired = true
		}
	}
	if how&unhurried != 0 {
		s.requests.SetAside(ctx.req.Number, wait)
	} else {
		wait()
	}
	return expired
}

func (s *fileSystem) logRefusal(d *dirLock, err error) error {
	if s.ioErrorLog.AllowN(s.now(), 1) {
		s.log.Error("a call was refused", "inode", d.ino, "error", err)
	}
	return err
}

// useDirLock ties a change to the session that holds the lock. A write under a lease needs only the
// guard, and must not wait for the session outside the Tracker.
func (s *fileSystem) useDirLock(ctx *call, lock *client.File, how use) (err error) {
	ctx.dirLocks = append(ctx.dirLocks, lock)
	if how&changing != 0 && (how&inPages == 0 || s.backend.CacheTTL() > 0) {
		ctx.session, err = hooks.Mount(s.client).ConfirmLocks(ctx, lock)
	}
	return err
}

// holdsOtherLock reports whether a thread may hold a lock besides that of a directory.
func (s *fileSystem) holdsOtherLock(thread uint32, d *dirLock) bool {
	l := &s.dirLocks
	for _, h := range s.files.all() {
		if len(h.lockers.list()) > 0 && l.local.Descends(thread, h.opener) != procfs.No {
			return true
		}
	}
	return l.holdsAny(thread, func(other *dirLock, _ bool) bool { return other != d && other.held })
}
