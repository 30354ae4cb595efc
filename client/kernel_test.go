package client

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/client/internal/kernelcache"
	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/memcluster"
)

// noCaches is a kernel that caches nothing.
type noCaches struct{}

func (noCaches) DropAttrs(proto.InodeID) bool      { return true }
func (noCaches) DropPages(proto.InodeID)           {}
func (noCaches) DropNames(proto.InodeID, []string) {}

// namesKept is a kernel that keeps names.
type namesKept struct {
	noCaches
	locked chan struct{} // closed: somebody holds its lock on directories no more

	mu      sync.Mutex
	dropped []string
}

func (k *namesKept) DropNames(_ proto.InodeID, names []string) {
	<-k.locked
	k.mu.Lock()
	defer k.mu.Unlock()
	k.dropped = append(k.dropped, names...)
}

func (k *namesKept) has(name string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return !slices.Contains(k.dropped, name)
}

// toldOf gives a client that has told its kernel of a file's name and of one that is absent, and
// another that is about to change them.
func toldOf(t *testing.T) (a, b *Client, kernel *namesKept) {
	t.Helper()
	cluster := leasingSmall(t)
	a, b = connect(t, cluster, checked), connect(t, cluster, checked)
	must(t, create(t, b, "/file").Close())
	kernel = &namesKept{locked: make(chan struct{})}
	a.SetCaches(kernel)
	_, err := a.List(t.Context(), "/")
	must(t, err)
	attr, err := a.Lookup(t.Context(), root, a.root, "file")
	must(t, err)
	_, err = a.Lookup(t.Context(), root, a.root, "absent")
	wantKind(t, "look up", err, proto.NotFound)
	for name, ino := range map[string]proto.InodeID{"file": attr.Inode, "absent": 0} {
		if ttl := a.EntryTTL(a.root, name, ino); ttl <= 0 || ttl > kernelcache.EntryTTL {
			t.Errorf("%s may be kept for %v", name, ttl)
		}
	}
	if ttl := a.EntryTTL(a.root, "file", attr.Inode+1); ttl != 0 {
		t.Errorf("a name may be kept for %v that stands for something else", ttl)
	}
	return a, b, kernel
}

func TestTheKernelForgetsNamesBeforeOthersChangeThem(t *testing.T) { // G4
	synctest.Test(t, func(t *testing.T) {
		a, b, kernel := toldOf(t)
		close(kernel.locked)
		must(t, b.RenamePath(t.Context(), "/file", "/absent"))
		if kernel.has("file") || kernel.has("absent") {
			t.Errorf("the kernel has names that were changed: it was to drop %q", kernel.dropped)
		}
		attr, err := a.Lookup(t.Context(), root, a.root, "absent")
		must(t, err)
		if ttl := a.EntryTTL(a.root, "absent", attr.Inode); ttl != 0 {
			t.Errorf("where others are at work a name may be kept for %v", ttl)
		}
	})
}

// Otherwise every path walk would look the name up again, for as long as the leases last.
func TestTheKernelKeepsANameThatOutlastedARecall(t *testing.T) { // G4
	synctest.Test(t, func(t *testing.T) {
		a, b, kernel := toldOf(t)
		close(kernel.locked)
		must(t, b.MkdirAll(t.Context(), "/dir", 0o755))
		_, err := a.Lookup(t.Context(), root, a.root, "dir")
		must(t, err)
		must(t, create(t, b, "/other").Close())
		_, err = a.GetAttr(t.Context(), a.root)
		must(t, err)
		attr, err := a.Lookup(t.Context(), root, a.root, "dir")
		must(t, err)
		if a.EntryTTL(a.root, "dir", attr.Inode) <= 0 {
			t.Fatal("the kernel may not keep the name")
		}
		if ttl := a.EntryTTL(a.root, "dir", attr.Inode+1); ttl != 0 {
			t.Errorf("a name may be kept for %v that stands for something else", ttl)
		}
		kernel.mu.Lock()
		kernel.dropped = nil
		kernel.mu.Unlock()
		must(t, b.RenamePath(t.Context(), "/dir", "/moved"))
		if kernel.has("dir") {
			t.Error("the kernel has a name that was changed")
		}
	})
}

// The kernel's lock may be held by a call that waits for the change of the other.
func TestAKernelThatCannotForgetNamesIsWaitedFor(t *testing.T) { // G4
	synctest.Test(t, func(t *testing.T) {
		_, b, kernel := toldOf(t)
		told := time.Now()
		must(t, b.RenamePath(t.Context(), "/file", "/absent"))
		if passed := time.Since(told); passed < kernelcache.EntryTTL {
			t.Errorf("another client changed names %v after the kernel was told of them", passed)
		}
		close(kernel.locked)
	})
}

// What a client does not go by any more, its kernel may.
func TestTheKernelForgetsNamesThatTheClientHasForgotten(t *testing.T) { // G4
	synctest.Test(t, func(t *testing.T) {
		a, b, kernel := toldOf(t)
		close(kernel.locked)
		a.cache.BeginMutation(a.root).End(nil, proto.Timeout) // drops the entries
		must(t, b.RenamePath(t.Context(), "/file", "/absent"))
		if kernel.has("file") || kernel.has("absent") {
			t.Errorf("the kernel has names that were changed: it was to drop %q", kernel.dropped)
		}
	})
}

// What the kernel was told of a name goes with what is moved.
func TestAMovedNameIsKept(t *testing.T) { // G4
	synctest.Test(t, func(t *testing.T) {
		a, b, kernel := toldOf(t)
		close(kernel.locked)
		must(t, a.RenamePath(t.Context(), "/file", "/moved"))
		must(t, b.Remove(t.Context(), "/moved"))
		if kernel.has("moved") {
			t.Errorf("the kernel has a name that was removed: it was to drop %q", kernel.dropped)
		}
	})
}

func TestNamesAreForgottenWhenTheSessionResumes(t *testing.T) { // G4
	synctest.Test(t, func(t *testing.T) {
		a, _, kernel := toldOf(t)
		close(kernel.locked)
		a.cache.Suspend()
		a.cache.AwaitInvalidation()
		if kernel.has("file") || kernel.has("absent") {
			t.Errorf("the kernel has names that others may change: it was to drop %q", kernel.dropped)
		}
	})
}

// listedOf gives a client that has listed a directory with the files "here" and "there", and another that made them.
func listedOf(t *testing.T) (a, b *Client, page *DirPage, kernel *namesKept) {
	t.Helper()
	cluster := leasingSmall(t)
	a, b = connect(t, cluster, checked), connect(t, cluster, checked)
	must(t, create(t, b, "/here").Close())
	must(t, create(t, b, "/there").Close())
	must(t, b.Sync(t.Context()))
	kernel = &namesKept{locked: make(chan struct{})}
	close(kernel.locked)
	a.SetCaches(kernel)
	list, err := a.ReadDir(t.Context(), root, a.root, 0, AllAttrs)
	must(t, err)
	must(t, a.AttrsOf(t.Context(), a.root, list.Entries))
	return a, b, &list, kernel
}

// keep tells the kernel of a listing, and gives the names that it may keep.
func keep(t *testing.T, c *Client, page *DirPage) (names []string) {
	t.Helper()
	entries, attrs := c.Keep(c.root, page, page.Entries)
	for _, e := range page.Entries {
		if e.Kept {
			names = append(names, e.Name)
		}
	}
	if len(names) > 0 && (entries <= 0 || entries > kernelcache.EntryTTL || attrs <= 0 || attrs > metacache.MaxAttrTTL) {
		t.Errorf("names may be kept for %v, attributes for %v", entries, attrs)
	}
	return names
}

func TestTheKernelForgetsAListingBeforeOthersChangeIt(t *testing.T) { // G4
	synctest.Test(t, func(t *testing.T) {
		a, b, page, kernel := listedOf(t)
		if names := keep(t, a, page); len(names) != 2 {
			t.Fatalf("only %q may be kept of two names", names)
		}
		must(t, b.Remove(t.Context(), "/here"))
		if kernel.has("here") {
			t.Errorf("the kernel has a name that was removed: it was to drop %q", kernel.dropped)
		}
		if names := keep(t, a, page); len(names) != 0 {
			t.Errorf("%q of a listing may be kept that is not right any more", names)
		}
	})
}

func TestWhatIsRightOfAListingIsKept(t *testing.T) { // G4
	synctest.Test(t, func(t *testing.T) {
		a, _, page, _ := listedOf(t)
		must(t, create(t, a, "/new").Close())
		must(t, a.Remove(t.Context(), "/here"))
		if names := keep(t, a, page); len(names) != 1 || names[0] != "there" {
			t.Errorf("%q may be kept after a change by this client", names)
		}
	})
}

type droppedPages struct {
	noCaches
	inodes sync.Map
}

func (d *droppedPages) DropPages(ino proto.InodeID) { d.inodes.Store(ino, true) }

func TestPagesGoWithTheirLease(t *testing.T) { // G3
	for name, lose := range map[string]func(*testing.T, *memcluster.Cluster, *Client){
		"partition":   func(_ *testing.T, cluster *memcluster.Cluster, _ *Client) { cluster.Mute(true) },
		"reconnect":   func(_ *testing.T, _ *memcluster.Cluster, c *Client) { c.sessions.Resync() },
		"session end": func(_ *testing.T, _ *memcluster.Cluster, c *Client) { c.cache.Expire() },
		"eviction": func(t *testing.T, _ *memcluster.Cluster, c *Client) {
			for i := range 8 {
				must(t, c.MkdirAll(t.Context(), fmt.Sprint("/", i), 0o755))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				cluster := memcluster.Start(t, memcluster.Options{LeaseTime: time.Second, SessionTimeout: time.Minute})
				defer cluster.Mute(false)
				c, kernel := connect(t, cluster, checked, maxLeases(4)), &droppedPages{}
				f := create(t, connect(t, cluster, checked), "/file")
				must(t, f.Close())
				c.SetCaches(kernel)
				eventually(t, "pages are cacheable", func() bool {
					_, err := c.GetAttr(t.Context(), f.Inode())
					return err == nil && c.KeepsPages(f.Inode())
				})
				lose(t, cluster, c)
				eventually(t, "the pages are dropped", func() bool {
					_, dropped := kernel.inodes.Load(f.Inode())
					return dropped
				})
			})
		})
	}
}

// lateKernel applies a reply with an entry only when a recall waits for it.
type lateKernel struct {
	*namesKept
	client *Client
}

func (lateKernel) Revoke(context.Context, proto.InodeID, <-chan struct{}) func() { return func() {} }
func (lateKernel) Discard(context.Context, proto.InodeID)                        {}

func (k lateKernel) AwaitEntries(_ context.Context, dir proto.InodeID) {
	k.client.EntriesApplied(dir, []string{"late"})
}

func TestALateEntryIsInvalidated(t *testing.T) { // G4
	synctest.Test(t, func(t *testing.T) {
		a, b, kernel := toldOf(t)
		close(kernel.locked)
		a.SetCaches(lateKernel{kernel, a})
		must(t, b.RenamePath(t.Context(), "/file", "/late"))
		if kernel.has("late") {
			t.Errorf("only %q were invalidated", kernel.dropped)
		}
	})
}

// droppedAttrs is a kernel that tells what it was told to forget.
type droppedAttrs chan proto.InodeID

func (d droppedAttrs) DropAttrs(ino proto.InodeID) bool { d <- ino; return true }
func (droppedAttrs) DropPages(proto.InodeID)            {}
func (droppedAttrs) DropNames(proto.InodeID, []string)  {}
