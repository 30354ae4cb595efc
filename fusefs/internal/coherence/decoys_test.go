package coherence

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/proto"
)

const hiddenThread, opOpen = 0, 14

// withMovedFile runs a test in fake time on a leased file, which is found under any name.
func withMovedFile(t *testing.T, test func(f *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.file.ttl = 0
		test(f)
		time.Sleep(time.Minute)
	})
}

func (f *fixture) lookUp(thread uint32, name string, cached bool) (decoy uint64) {
	at := backend.Entry{Dir: proto.RootInode, Name: name}
	if decoy = f.CheckLookup(f.request(thread), at, new(f.file.attr)); decoy == 0 {
		f.sight(f.request(thread), f.id, Place{fuse.FUSE_ROOT_ID, name}, true, cached)
	}
	return decoy
}

func (f *fixture) lockDirectory() (unlock func()) {
	f.kernel.dirLock <- struct{}{}
	return func() { <-f.kernel.dirLock }
}

func (f *fixture) open(thread uint32, node uint64) {
	f.Begin(f.t.Context(), &fuse.InHeader{Opcode: opOpen, NodeId: node, Caller: fuse.Caller{Pid: thread}})
}

// Whatever happens between the two lookups of a rename, they do not find the same node. G4
func TestTargetOfARenameIsNotItsSource(t *testing.T) {
	root := client.Attr{Inode: proto.RootInode, Mode: unix.S_IFDIR}
	for name, test := range map[string]struct {
		thread    uint32
		cached    bool
		meanwhile func(*fixture)
	}{
		"another hidden caller restarts": {hiddenThread, false, func(f *fixture) {
			go f.open(hiddenThread, f.lookUp(hiddenThread, "target", false))
			f.ReplyAttr(f.request(hiddenThread), &root)
		}},
		"it is seen under further names": {7, false, func(f *fixture) {
			f.lookUp(8, "second", false)
			f.lookUp(9, "third", false)
		}},
		"it is renamed in another directory": {7, false, func(f *fixture) {
			f.Renamed(f.request(8), f.file.attr.Inode, Place{5, "a"}, Place{5, "b"})
		}},
		"the directory is renamed": {7, false, func(f *fixture) {
			f.Renamed(f.request(8), proto.RootInode, Place{5, "a"}, Place{5, "b"})
		}},
		"the recall that began earlier ends": {7, true, func(f *fixture) { f.Revoke(f.t.Context(), proto.RootInode, nil)() }},
		"the mount restarts twice": {7, false, func(f *fixture) {
			f.restart()
			f.restart()
		}},
		"the worker crashes": {hiddenThread, true, (*fixture).crash},
		"the worker crashes twice after a restart": {7, false, func(f *fixture) {
			f.restart()
			f.crash()
			f.crash()
		}},
		"the worker crashes after another thread has found the target": {7, false, func(f *fixture) {
			f.lookUp(8, "target", false)
			f.crash()
		}},
		"the mount restarts after a recall": {7, true, func(f *fixture) {
			f.Revoke(f.t.Context(), proto.RootInode, nil)()
			f.restart()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			withMovedFile(t, func(f *fixture) {
				if test.cached {
					f.lookUp(8, "source", true)
					f.AwaitEntries(t.Context(), proto.RootInode)
					synctest.Wait()
				}
				defer f.lockDirectory()()
				if !test.cached {
					f.lookUp(test.thread, "source", false)
				}
				test.meanwhile(f)
				time.Sleep(time.Minute)
				if f.lookUp(test.thread, "target", false) == 0 {
					t.Error("the target is no decoy")
				}
			})
		})
	}
}

// Before a restart, the client discards a directory and only then expires its entries. G4
func TestRenameThatUsesAnEntryAfterItsDiscard(t *testing.T) {
	withMovedFile(t, func(f *fixture) {
		f.lookUp(8, "source", true)
		f.Discard(t.Context(), proto.RootInode)
		synctest.Wait()
		defer f.lockDirectory()()
		f.ExpireEntries(t.Context(), proto.RootInode, staleEntries{map[string]proto.InodeID{"source": 2}, time.Now().Add(time.Second), new(atomic.Int32)})
		if f.restart(); f.lookUp(7, "target", false) == 0 {
			t.Error("the target is no decoy")
		}
	})
}

// A rename in progress must not find its target in the entry that another call got. G4
func TestCallThatCannotRenameGetsTheFileUncached(t *testing.T) {
	for _, ttl := range []time.Duration{0, time.Second} {
		withMovedFile(t, func(f *fixture) {
			f.file.ttl = ttl
			f.lookUp(7, "source", false)
			f.lookUp(openingThread, "source", false)
			defer f.lockDirectory()()
			req, at := f.request(openingThread), backend.Entry{Dir: proto.RootInode, Name: "target"}
			if f.CheckLookup(req, at, new(f.file.attr)) != 0 {
				t.Errorf("cache-ttl %v: open got a decoy", ttl)
			}
			if entryTTL, _ := f.ReplyEntry(req, FromLookup, at, new(f.file.attr)); entryTTL != 0 {
				t.Errorf("cache-ttl %v: the entry lasts %v", ttl, entryTTL)
			}
			if f.lookUp(7, "target", false) == 0 {
				t.Errorf("cache-ttl %v: the target of the rename is no decoy", ttl)
			}
		})
	}
}

// The kernel restarts a call only once.
func TestRestartedCallGetsNoDecoy(t *testing.T) {
	for _, thread := range []uint32{hiddenThread, 7} {
		withMovedFile(t, func(f *fixture) {
			unlock := f.lockDirectory()
			time.AfterFunc(5*time.Second, unlock)
			f.lookUp(thread, "a", false)
			decoy := f.lookUp(thread, "b", false)
			if !isDecoy(decoy) || f.RealInode(decoy) != f.file.attr.Inode {
				t.Errorf("thread %d: node %#x stands for inode %d", thread, decoy, f.RealInode(decoy))
			}
			if f.open(thread, decoy); f.lookUp(thread, "b", false) != 0 {
				t.Errorf("thread %d got a second decoy", thread)
			}
			if f.Forget(decoy, 1); len(f.decoys.byNode) != 0 {
				t.Error("a forgotten decoy is kept")
			}
		})
	}
}

func TestNoDecoyOnceTheLockWasFree(t *testing.T) {
	withMovedFile(t, func(f *fixture) {
		f.lookUp(7, "a", false)
		if time.Sleep(3 * sweepDelay); f.lookUp(7, "b", false) != 0 {
			t.Error("a decoy after a sweep")
		}
		if f.Changed(f.request(8), fuse.FUSE_ROOT_ID); f.lookUp(7, "c", false) != 0 {
			t.Error("a decoy after a change of the directory")
		}
	})
}
