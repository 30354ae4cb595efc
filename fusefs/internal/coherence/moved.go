package coherence

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// The kernel knows a directory that another mount has moved at its old path until a lookup finds it
// at the new one. Moving the dentry takes the lock of the old parent and that of cross-directory
// renames, and the kernel waits for neither (__d_unalias). The lookup then fails with ESTALE, after
// which most calls start again once, but mkdir and link do not. So before the lookup is answered, the
// old dentry is invalidated. If it is in use and stays, the lookup waits for the locks. If they stay
// taken, perhaps by the caller itself, it gets a decoy (decoys.go).
//
// Nothing shows whether the caller holds the lock of renames. So a rename gets a decoy at once, which
// serves as its source or target. As a parent it restarts the call, which then gets no further one.

const (
	furtherLookups = 4                      // of a moved directory, whose first lookup may not have moved it
	forgetWait     = 50 * time.Millisecond  // the caller may hold the lock that invalidation needs
	usePoll        = 2 * time.Millisecond   // nothing announces the end of a dentry's use in time
	renameWait     = time.Second            // longer than a healthy rename
	unlockTime     = 200 * time.Microsecond // for the kernel to apply a rename's reply and unlock
)

// lastDentry is where the kernel knows a directory.
type lastDentry struct {
	at      backend.Entry
	given   backend.Entry // in the last reply; its key in nodeTable.subdirs
	former  backend.Entry // in another parent
	retries int           // lookups for which the kernel may still have former
	needed  bool          // a decoy was not enough for its caller
}

// move is what a lookup must prepare.
type move struct {
	former        backend.Entry // the dentry that may be in the way; zero: none
	first, needed bool
}

// found records a lookup.
func (d *lastDentry) found(at backend.Entry) (m move) {
	switch {
	case d.at == at && d.retries > 0:
		d.retries--
		m.former = d.former
	case d.at.Dir != at.Dir: // a move within the parent needs no lock
		if d.given.Dir == d.at.Dir { // the last lookup there may have got a decoy
			d.at = d.given
		}
		d.former, d.retries = d.at, furtherLookups
		m.former, m.first = d.at, true
	}
	d.at, d.needed, m.needed = at, false, d.needed
	return m
}

// noteDentry records that the kernel gets a node under a name. That is a directory's place only if it is
// the first, because a listing may fail to move its dentry.
func (t *nodeTable) noteDentry(id uint64, at backend.Entry, isDir bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.nodes[id]
	if n == nil || !isDir {
		delete(t.subdirs, at)
		return
	}
	if n.dentry == nil {
		n.dentry = &lastDentry{at: at}
	}
	t.dropSubdir(id, n)
	t.subdirs[at], n.dentry.given = id, at
}

// dropSubdir needs t.mu.
func (t *nodeTable) dropSubdir(id uint64, n *nodeState) {
	if n.dentry != nil && t.subdirs[n.dentry.given] == id {
		delete(t.subdirs, n.dentry.given)
	}
}

// subdirAt returns the node that the kernel last got under a name, or 0 if that is no directory.
func (t *nodeTable) subdirAt(at backend.Entry) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.subdirs[at]
}

// heldDentries are the directories at the two names of a rename, as subdirAt returns them.
type heldDentries struct {
	from           backend.Entry
	source, target uint64
}

// moveDentry follows a rename. The kernel moves the dentry that it has looked up, even if another mount
// has since given that name to another inode. Both inodes then look as if that mount had moved them.
func (t *nodeTable) moveDentry(held *heldDentries, from, to backend.Entry) {
	if held == nil {
		return
	}
	id := held.target
	if from == held.from {
		id = held.source
	}
	t.noteDentry(id, to, id != 0)
	t.withDentry(id, func(d *lastDentry) { *d = lastDentry{at: to, given: to} })
}

// withDentry calls fn if the kernel knows a node as a directory.
func (t *nodeTable) withDentry(id uint64, fn func(*lastDentry)) {
	t.with(id, func(n *nodeState) {
		if n.dentry != nil {
			fn(n.dentry)
		}
	})
}

// prepareMove enables the kernel to move the dentry of a directory that was found at an entry. If it
// fails, the lookup must return a decoy.
func (s *Tracker) prepareMove(ctx *Request, at backend.Entry, dir proto.InodeID) (movable bool) {
	node := s.Node(dir)
	s.awaitForget(ctx, node)
	var m move
	s.nodes.withDentry(node, func(d *lastDentry) { m = d.found(at) })
	if m.former == (backend.Entry{}) || !s.isCached(node) {
		return true
	}
	unlocked := s.forget(ctx.Context, m.former, node)
	if unlocked && m.first { // calls that are under way may be using the dentry
		for waited := time.Duration(0); waited < forgetWait && s.isCached(node); waited += usePoll {
			time.Sleep(usePoll)
		}
	}
	if !s.isCached(node) {
		return true
	}
	mayHoldLock := m.first && !m.needed && !s.nodes.isRetrying(ctx.Thread) && s.threads.InRename(ctx.Thread) == procfs.Yes
	if !mayHoldLock && (s.renames.wait(ctx) || unlocked || m.needed) {
		free := make(chan struct{})
		go func() {
			defer close(free)
			s.awaitUnlock(m.former)
		}()
		if waitFor(ctx, free, forgetWait) || m.needed {
			return true
		}
	}
	s.nodes.withDentry(node, func(d *lastDentry) { *d = lastDentry{at: m.former, given: d.given} })
	return false
}

func (t *nodeTable) isRetrying(thread uint32) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.restarts[thread].inRename
}

func (t *nodeTable) endRetry(thread uint32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if last := t.restarts[thread]; last.inRename {
		t.restarts[thread] = restart{at: last.at}
	}
}

func (s *Tracker) isCached(node uint64) bool { return s.kernel.InodeNotify(node, -1, 0) != fuse.ENOENT }

// forget invalidates the dentry of a node's former name, unless it may be valid or that could detach a
// mount. It reports whether the directory's lock was free.
func (s *Tracker) forget(ctx context.Context, former backend.Entry, node uint64) (unlocked bool) {
	now, err := s.leases.Find(ctx, backend.Privileged, former.Dir, former.Name)
	successor := s.Node(now.Inode)
	// An exchange in progress may be about to put the successor's dentry there.
	leftBehind := successor != node && s.renames.current.Load() == nil && s.nodes.subdirAt(former) == node
	stale := proto.KindOf(err) == proto.NotFound || err == nil && (leftBehind || !s.isCached(successor))
	done := make(chan struct{})
	if stale {
		s.nodes.with(s.Node(former.Dir), func(n *nodeState) { n.dirOf().forgotten = done })
	}
	go func() {
		defer close(done)
		if stale && !s.carriesMounts() {
			s.kernel.ForgetEntry(s.Node(former.Dir), former.Name)
		} else {
			s.awaitUnlock(former)
		}
	}()
	return waitFor(ctx, done, forgetWait)
}

// awaitForget delays the lookup of a directory while an invalidation waits for its lock. A rename that
// has held the lock and starts again could otherwise take it first, and fail again.
func (s *Tracker) awaitForget(ctx *Request, dir uint64) {
	var done chan struct{}
	s.nodes.with(dir, func(n *nodeState) {
		if n.dir != nil {
			done = n.dir.forgotten
		}
	})
	if done != nil && !syncx.IsClosed(done) {
		waitFor(ctx, done, renameWait)
	}
}

// renames tracks the cross-directory rename in progress. The kernel sends one at a time.
type renames struct{ current atomic.Pointer[chan struct{}] }

func (r *renames) begin() (ended func()) {
	done := make(chan struct{})
	r.current.Store(&done)
	return func() {
		r.current.Store(nil)
		close(done)
	}
}

// wait returns when the kernel has released the current rename's lock, and reports if there was one.
func (r *renames) wait(ctx context.Context) bool {
	current := r.current.Load()
	if current != nil {
		waitFor(ctx, *current, renameWait)
		time.Sleep(unlockTime)
	}
	return current != nil
}

func waitFor(ctx context.Context, done <-chan struct{}, atMost time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, atMost)
	defer cancel()
	select {
	case <-done:
		return true
	case <-ctx.Done():
		return false
	}
}
