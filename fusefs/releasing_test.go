package fusefs

import (
	"context"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
)

// slowUnlock is a file whose lock is taken off when the test lets it.
type slowUnlock struct {
	*memFile
	proceed chan struct{}
}

func (f *slowUnlock) Unlock(ctx context.Context, owner uint64, flock bool) error {
	<-f.proceed
	f.m.mu.Lock()
	defer f.m.mu.Unlock()
	f.m.held = nil
	return nil
}

// openTwice creates a file with two handles, of which the first unlocks slowly.
func openTwice(f *fixture) (node, first, second uint64, file *slowUnlock) {
	node, first = f.create("a", unix.O_RDWR)
	file = &slowUnlock{f.files.open[first].file.(*memFile), make(chan struct{})}
	f.files.open[first].file = file
	return node, first, f.files.add(&fileHandle{file: file.memFile, caches: f.files.open[first].caches}), file
}

// A lock is not refused for that of a file whose last close has returned, nor is that one told of,
// however long it takes to take it off.
func TestNoConflictWithAFileThatWasClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		node, first, second, file := openTwice(f)
		f.want("lock", f.SetLk(nil, lkIn(node, first, 7, unix.F_WRLCK, fuse.LK_FLOCK)), 0)
		f.want("lock before the close", f.SetLk(nil, lkIn(node, second, 8, unix.F_WRLCK, fuse.LK_FLOCK)), syscall.EAGAIN)

		go f.Release(nil, &fuse.ReleaseIn{InHeader: header(node), Fh: first, LockOwner: 7, ReleaseFlags: fuse.FUSE_RELEASE_FLOCK_UNLOCK})
		synctest.Wait()
		var out fuse.LkOut
		asked, answer := make(chan fuse.Status, 1), make(chan fuse.Status, 1)
		go func() { asked <- f.GetLk(nil, lkIn(node, second, 8, unix.F_WRLCK, fuse.LK_FLOCK), &out) }()
		go func() { answer <- f.SetLk(nil, lkIn(node, second, 8, unix.F_WRLCK, fuse.LK_FLOCK)) }()
		synctest.Wait()
		close(file.proceed)
		if f.want("test behind the close", <-asked, 0); out.Lk.Typ != unix.F_UNLCK {
			t.Errorf("in the way: %+v", out.Lk)
		}
		f.want("lock after the close", <-answer, 0)
		if f.m.held == nil || *f.m.held != (client.Lock{Owner: 8, Flock: true, Mode: client.LockExclusive, Start: 3, End: client.LockEnd, Process: 42}) {
			t.Errorf("held: %+v", f.m.held)
		}
	})
}

// A lock is not refused for one whose file's RELEASE was sent before, and gets here behind it.
func TestALockWaitsForWhatWasReleasedBefore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		order := &lateRelease{fakeKernel: f.kernel, arrived: make(chan struct{})}
		f.requests = order
		node, first := f.create("a", unix.O_RDWR)
		file := &slowUnlock{f.files.open[first].file.(*memFile), make(chan struct{})}
		close(file.proceed)
		f.files.open[first].file = file
		second := f.files.add(&fileHandle{file: file.memFile, caches: f.files.open[first].caches})
		f.want("lock", f.SetLk(nil, lkIn(node, first, 7, unix.F_WRLCK, fuse.LK_FLOCK)), 0)
		reply := make(chan fuse.Status, 1)
		go func() {
			in := lkIn(node, second, 8, unix.F_WRLCK, fuse.LK_FLOCK)
			in.Unique = 4
			reply <- f.SetLk(nil, in)
		}()
		time.Sleep(time.Millisecond)
		f.Release(nil, &fuse.ReleaseIn{InHeader: fuse.InHeader{NodeId: node, Unique: 2}, Fh: first, LockOwner: 7, ReleaseFlags: fuse.FUSE_RELEASE_FLOCK_UNLOCK})
		f.want("lock behind the close", <-reply, 0)
	})
}

// lateRelease makes later requests wait for request 2.
type lateRelease struct {
	*fakeKernel
	arrived chan struct{}
}

func (r *lateRelease) Arrived(request uint64) {
	if request == 2 {
		close(r.arrived)
	}
}

func (r *lateRelease) Paused() bool                         { return false }
func (r *lateRelease) SetAside(_ uint64, wait func())       { wait() }
func (r *lateRelease) AwaitEarlier(context.Context, uint64) { <-r.arrived }

// The next process may get the owner ID of one whose close was dismissed.
func TestALateUnlockLeavesTheOwnersNextLockAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		node, first, second, file := openTwice(f)
		f.want("lock", f.SetLk(nil, lkIn(node, first, 7, unix.F_WRLCK, 0)), 0)
		go f.Flush(nil, &fuse.FlushIn{InHeader: header(node), Fh: first, LockOwner: 7})
		synctest.Wait()
		answer := make(chan fuse.Status, 1)
		go func() { answer <- f.SetLk(nil, lkIn(node, second, 7, unix.F_WRLCK, 0)) }()
		synctest.Wait()
		close(file.proceed)
		f.want("the next lock", <-answer, 0)
		if synctest.Wait(); f.m.held == nil {
			t.Error("it was released")
		}
	})
}
