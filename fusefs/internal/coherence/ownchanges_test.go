package coherence

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/proto"
)

// beginRename starts a rename from the root to another directory, by thread 7.
func (f *fixture) beginRename(to proto.InodeID) {
	f.nodes.addLookup(f.Node(to))
	r := f.Begin(f.t.Context(), &fuse.InHeader{Opcode: opRename, Unique: 100, NodeId: fuse.FUSE_ROOT_ID, Caller: fuse.Caller{Pid: 7}})
	f.BeginRename(&r, Place{fuse.FUSE_ROOT_ID, "a"}, Place{f.Node(to), "a"})
}

// Each event lifts the fence alone, also in the other directory of a rename. G4
func TestWhatLiftsTheFenceOfAChange(t *testing.T) {
	const target, lifetime = 5, 10 * time.Second
	for _, event := range []string{"unlock", "caller sleeps", "caller's request", "timeout"} {
		t.Run(event, func(t *testing.T) {
			withMovedFile(t, func(f *fixture) {
				var asleep atomic.Bool
				f.activity = func(uint32) procfs.Activity { return either(asleep.Load(), procfs.Idle, procfs.Activity{}) }
				unlock := f.lockDirectory()
				if event != "unlock" {
					defer unlock()
				}
				f.beginRename(target)
				f.FenceChange(f.t.Context(), target, func(proto.InodeID) time.Duration { return lifetime })
				if f.ReplyAttr(f.request(8), &client.Attr{Inode: proto.RootInode, Mode: unix.S_IFDIR}) > 0 {
					f.t.Error("the attributes of a fenced directory are cacheable")
				}
				waitsFor(f.t, func() { f.AwaitFence(f.request(8), fuse.FUSE_ROOT_ID) }, map[string]func(){
					"unlock":           unlock,
					"caller sleeps":    func() { asleep.Store(true) },
					"caller's request": func() { f.AwaitFence(f.request(7), fuse.FUSE_ROOT_ID) },
					"timeout":          func() { time.Sleep(lifetime) },
				}[event])
			})
		})
	}
}

func TestAChangeCostsANotificationOnlyForCachedNames(t *testing.T) {
	for left, want := range map[time.Duration]int{0: 0, time.Second: 1} {
		f, notifications := newFixture(t), 0
		f.kernel.before = func(int64) { notifications++ }
		f.beginRename(proto.RootInode)
		f.FenceChange(t.Context(), proto.RootInode, func(proto.InodeID) time.Duration { return left })
		if notifications != want {
			t.Errorf("cached for %v: %d notifications, want %d", left, notifications, want)
		}
	}
}
