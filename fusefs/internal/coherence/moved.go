package coherence

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/proto"
)

// The kernel knows a directory that another mount has moved at its old path until a lookup finds it
// at the new one. Moving the dentry takes the lock of cross-directory renames, and the kernel does
// not wait for it (__d_unalias): it retries the path once, and then fails with ESTALE. So before the
// second lookup is answered, the old dentry is invalidated. If it is in use and stays, the lookup
// waits for the rename in progress. If the caller is itself a rename that keeps the old dentry's
// directory locked, it gets a decoy (decoys.go).

const (
	furtherLookups = 4                      // of a moved directory, which may be such retries
	forgetWait     = 50 * time.Millisecond  // the caller may hold the lock that invalidation needs
	renameWait     = time.Second            // longer than a healthy rename
	unlockTime     = 200 * time.Microsecond // for the kernel to apply a rename's reply and unlock
)

// lastDentry is where the kernel knows a directory.
type lastDentry struct {
	at      backend.Entry
	former  backend.Entry // in another parent
	retries int           // lookups for which the kernel may still have former
}

// found records a lookup. If that repeats one, it returns the former dentry that may be in the way.
func (d *lastDentry) found(at backend.Entry) (former backend.Entry) {
	switch {
	case d.at == at && d.retries > 0:
		d.retries--
		return d.former
	case d.at.Dir != at.Dir: // a move within the parent needs no lock
		d.former, d.retries = d.at, furtherLookups
	}
	d.at = at
	return backend.Entry{}
}

// noteDentry records a directory's first dentry. A later listing may fail to move it.
func (t *nodeTable) noteDentry(id uint64, at backend.Entry) {
	t.with(id, func(n *nodeState) {
		if n.dentry == nil {
			n.dentry = &lastDentry{at: at}
		}
	})
}

// prepareMove enables the kernel to move the dentry of a directory that was found at an entry. It
// fails at most once for a move, if the caller seems to hold the locks.
func (s *Tracker) prepareMove(ctx *Request, at backend.Entry, dir proto.InodeID) (movable bool) {
	var former backend.Entry
	s.nodes.with(s.Node(dir), func(n *nodeState) {
		if n.dentry != nil {
			former = n.dentry.found(at)
		}
	})
	if former == (backend.Entry{}) {
		return true
	}
	unlocked := s.forget(ctx.Context, former)
	if inUse := s.kernel.InodeNotify(s.Node(dir), -1, 0) != fuse.ENOENT; !inUse || s.renames.wait(ctx) || unlocked {
		return true
	}
	s.nodes.with(s.Node(dir), func(n *nodeState) { n.dentry = &lastDentry{at: former} })
	return false
}

// forget invalidates the dentry of a name that is gone, unless that could detach a mount. It reports
// whether the directory's lock was free.
func (s *Tracker) forget(ctx context.Context, former backend.Entry) (unlocked bool) {
	_, err := s.leases.Find(ctx, backend.Privileged, former.Dir, former.Name)
	done := make(chan struct{})
	go func() {
		defer close(done)
		if proto.KindOf(err) == proto.NotFound && !s.carriesMounts() {
			s.kernel.ForgetEntry(s.Node(former.Dir), former.Name)
		} else {
			s.awaitLock(s.Node(former.Dir))
		}
	}()
	return waitFor(ctx, done, forgetWait)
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
