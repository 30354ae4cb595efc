package fusefs

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/coherence"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
)

func TestARecallWaitsForAnEntryInFlight(t *testing.T) { // G4
	synctest.Test(t, func(t *testing.T) {
		f := starvedFixture(t)
		f.lookupBy(7, "absent")
		waitsFor(t, func() { f.caches.AwaitEntries(t.Context(), f.root) }, func() {
			f.GetAttr(nil, &fuse.GetAttrIn{InHeader: from(7, 1)}, &fuse.AttrOut{})
		})
	})
}

func TestARecallWaitsForAnInodeInFlight(t *testing.T) { // G4
	synctest.Test(t, func(t *testing.T) {
		f := starvedFixture(t)
		node := f.lookupBy(7, "file").NodeId
		waitsFor(t, func() { f.caches.Revoke(t.Context(), f.inode(node), nil)() }, func() { f.Forget(node, 1) })
	})
}

func TestUnorderedRepliesAreNotCacheable(t *testing.T) { // G4
	f := starvedFixture(t)
	found := f.lookupBy(0, "file")
	if found.EntryTimeout() != 0 || found.AttrTimeout() != 0 {
		t.Errorf("for an invisible thread: %+v", found)
	}
	var out fuse.AttrOut
	in := &fuse.SetAttrIn{SetAttrInCommon: fuse.SetAttrInCommon{InHeader: from(7, found.NodeId), Valid: fuse.FATTR_MODE}}
	if f.want("chmod", f.SetAttr(nil, in, &out), 0); out.Timeout() != 0 {
		t.Errorf("for SETATTR: %+v", out)
	}
}

func TestAChangeCancelsAttributesOfAnyAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for reader, want := range map[uint32]int{7: 0, 8: 1, 0: 1} {
			f := starvedFixture(t)
			f.GetAttr(nil, &fuse.GetAttrIn{InHeader: from(reader, 1)}, &fuse.AttrOut{})
			time.Sleep(time.Hour)
			in := from(7, 1)
			if f.want("unlink", f.Unlink(nil, &in, "file"), 0); len(f.kernel.notified(1)) != want {
				t.Errorf("read by thread %d, changed by 7: notifications %v", reader, f.kernel.notified(1))
			}
		}
	})
}

type starvedThreads struct{ *fakeThreads }

func (starvedThreads) Visible(thread uint32) bool { return thread != 0 }
func (t starvedThreads) Activity(uint32) procfs.Activity {
	if t.ran.Load() {
		return procfs.Idle
	}
	return procfs.Running
}

// starvedFixture has leases, a file, and callers that never get the processor.
func starvedFixture(t *testing.T) *fixture {
	f := newFixture(t)
	f.m.ttl, f.m.leased = 0, true
	f.fileSystem.threads = starvedThreads{f.threads}
	f.useKernel(coherence.Config{ExpiresEntries: true})
	_, err := f.m.make(client.Cred{}, f.m.root, "file", unix.S_IFREG|0o644)
	noError(t, err)
	return f
}

func from(thread uint32, node uint64) fuse.InHeader {
	return fuse.InHeader{NodeId: node, Caller: fuse.Caller{Pid: thread}}
}

func (f *fixture) lookupBy(thread uint32, name string) (out fuse.EntryOut) {
	in := from(thread, 1)
	f.want("lookup", f.Lookup(nil, &in, name, &out), 0)
	return out
}

// waitsFor checks that wait returns after event, and not before.
func waitsFor(t *testing.T, wait, event func()) {
	t.Helper()
	var done atomic.Bool
	go func() {
		wait()
		done.Store(true)
	}()
	if time.Sleep(5 * time.Second); done.Load() {
		t.Error("it does not wait")
	}
	event()
	if time.Sleep(time.Second); !done.Load() {
		t.Error("it goes on waiting")
	}
}

// The root starts without permissions, so a cancelled first GETATTR would make a call fail.
func TestARecallDoesNotCancelNewPermissions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := starvedFixture(t)
		recall := func() { f.caches.Revoke(t.Context(), f.root, nil)() }
		if recall(); len(f.kernel.notified(1)) > 0 {
			t.Error("the root was invalidated before it had attributes")
		}
		f.GetAttr(nil, &fuse.GetAttrIn{InHeader: from(7, 1)}, &fuse.AttrOut{})
		waitsFor(t, recall, func() { f.threads.ran.Store(true) })
	})
}
