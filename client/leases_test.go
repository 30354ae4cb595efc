package client

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/memcluster"
)

const testLease = 3 * time.Second

func leasing(t *testing.T) *memcluster.Cluster {
	return memcluster.Start(t, memcluster.Options{LeaseTime: testLease})
}

// leasingSmall is leasing with one chunkserver, for tests in which replication plays no part.
func leasingSmall(t *testing.T) *memcluster.Cluster {
	return memcluster.Start(t, memcluster.Options{LeaseTime: testLease, Replicas: 1})
}

// pagesOfTen makes the master list at most 10 entries in a reply.
func pagesOfTen(_ string, request any, after bool) error {
	if r, ok := request.(*pb.ReadDirRequest); ok && !after {
		r.MaxEntries = 10
	}
	return nil
}

func checked(o *Options) { o.PermissionsChecked = true }

func maxLeases(n int) func(*Options) { return func(o *Options) { o.maxLeases = n } }

// costs runs fn and wants these calls, and no others of those that leases save.
func costs(t *testing.T, cluster *memcluster.Cluster, what string, fn func(), want map[string]int) {
	t.Helper()
	methods := []string{"Lookup", "GetAttr", "Acquire", "Commit", "Create", "Open", "GetChunkLocation", "AssignChunk", "ReadDir", "ReadLink", "SetAttr"}
	before := map[string]int{}
	for _, m := range methods {
		before[m] = cluster.Count(m)
	}
	fn()
	for _, m := range methods {
		if n := cluster.Count(m) - before[m]; n != want[m] {
			t.Errorf("%s: %d calls of %s, want %d", what, n, m, want[m])
		}
	}
}

func TestOneClientPaysNothingForLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := leasingSmall(t)
		c := connect(t, cluster, checked)
		ctx := t.Context()
		must(t, c.MkdirAll(ctx, "/dir", 0o755))
		costs(t, cluster, "create, write, close", func() {
			f := create(t, c, "/dir/file")
			mustWrite(t, f, []byte("hello"), 0)
			must(t, f.Close())
		}, map[string]int{"Create": 1, "Commit": 1})
		costs(t, cluster, "stat", func() {
			attr, err := c.Stat(ctx, "/dir/file")
			must(t, err)
			if attr.Size != 5 {
				t.Errorf("size %d", attr.Size)
			}
		}, nil)
		costs(t, cluster, "stat of what is not there, in a directory that this client made", func() {
			_, err := c.Stat(ctx, "/dir/absent")
			wantKind(t, "stat", err, proto.NotFound)
		}, nil)
		costs(t, cluster, "write again and read", func() {
			f := open(t, c, "/dir/file", unix.O_RDWR|unix.O_APPEND)
			mustWrite(t, f, []byte(" world"), 0)
			if got := contents(t, f); string(got) != "hello world" {
				t.Errorf("read %q", got)
			}
			must(t, f.Close())
		}, map[string]int{"Open": 1, "Commit": 1})
		must(t, c.RenamePath(ctx, "/dir/file", "/dir/other"))
		costs(t, cluster, "the old name", func() {
			_, err := c.Stat(ctx, "/dir/file")
			wantKind(t, "stat", err, proto.NotFound)
		}, nil)
		must(t, c.Remove(ctx, "/dir/other"))
		costs(t, cluster, "a removed name", func() {
			_, err := c.Stat(ctx, "/dir/other")
			wantKind(t, "stat", err, proto.NotFound)
		}, nil)
	})
}

func TestAListedDirectoryAnswersForAbsentNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := leasingSmall(t)
		a, b := connect(t, cluster, checked), connect(t, cluster, checked)
		cluster.Hook(pagesOfTen)
		for i := range 25 {
			must(t, create(t, a, fmt.Sprintf("/file-%d", i)).Close())
		}
		_, err := b.List(t.Context(), "/")
		must(t, err)
		costs(t, cluster, "after a listing", func() {
			_, err := b.Stat(t.Context(), "/file-7")
			must(t, err)
			_, err = b.Stat(t.Context(), "/absent")
			wantKind(t, "stat", err, proto.NotFound)
		}, nil)
		must(t, create(t, a, "/absent").Close())
		_, err = b.Stat(t.Context(), "/absent") // G4
		must(t, err)
	})
}

// ls -l asks for a label and an access control list of each file, cp -a for the names of all.
func TestExtendedAttributesThatAreNotThereCostNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := leasingSmall(t)
		a, b := connect(t, cluster, checked), connect(t, cluster, checked)
		must(t, create(t, a, "/file").Close())
		_, err := b.List(t.Context(), "/")
		must(t, err)
		attr, err := b.Stat(t.Context(), "/file")
		must(t, err)
		label := func(want proto.Kind, calls int) {
			t.Helper()
			before := cluster.Count("GetXattr") + cluster.Count("ListXattr")
			_, err := b.GetXattr(t.Context(), root, attr.Inode, "security.selinux")
			wantKind(t, "getxattr", err, want)
			_, err = b.ListXattr(t.Context(), root, attr.Inode)
			must(t, err)
			if n := cluster.Count("GetXattr") + cluster.Count("ListXattr") - before; n != calls {
				t.Errorf("%d calls, want %d", n, calls)
			}
		}
		label(proto.NoAttr, 0)
		must(t, a.SetXattr(t.Context(), root, attr.Inode, "security.selinux", []byte("label"), 0))
		label(proto.OK, 2)
	})
}

// G3: what one client has written, and nobody flushed, another reads.
func TestAReadSeesWhatAnotherClientWrote(t *testing.T) {
	onBusyCluster(t, func(t *testing.T, cluster *busyCluster) {
		a, b := connect(t, cluster, checked), connect(t, cluster, checked)
		fa := create(t, a, "/file")
		fb := open(t, b, "/file", unix.O_RDWR)
		files := []*File{fa, fb}
		for i := range 30 {
			p := noise(uint64(i), 3000+i)
			mustWrite(t, files[i%2], p, int64(i*100))
			got := make([]byte, len(p))
			if n, err := files[(i+1)%2].ReadAt(got, int64(i*100)); err != nil || !bytes.Equal(got[:n], p) {
				t.Fatalf("write %d: read %d bytes, %v: not what was written", i, n, err)
			}
			attrs := [2]Attr{}
			for k, c := range []*Client{a, b} {
				attr, err := c.GetAttr(t.Context(), fa.Inode())
				must(t, err)
				attrs[k] = attr
			}
			if attrs[0].Size != attrs[1].Size || !attrs[0].Mtime.Equal(attrs[1].Mtime) {
				t.Fatalf("write %d: sizes %d and %d, mtimes %v and %v", i, attrs[0].Size, attrs[1].Size, attrs[0].Mtime, attrs[1].Mtime)
			}
		}
	})
}

func TestAppendsOfSeveralClientsAreAtomic(t *testing.T) {
	onBusyCluster(t, func(t *testing.T, cluster *busyCluster) {
		const clients, each = 3, 40
		must(t, create(t, connect(t, cluster, checked), "/log").Close())
		var all sync.WaitGroup
		for k := range clients {
			c := connect(t, cluster, checked)
			all.Go(func() {
				f, err := c.OpenFile(context.Background(), "/log", unix.O_WRONLY|unix.O_APPEND, 0)
				if err != nil {
					t.Error(err)
					return
				}
				for i := range each {
					if _, err := f.WriteAt(fmt.Appendf(nil, "client %d line %3d\n", k, i), 0); err != nil {
						t.Error(err)
					}
				}
				if err := f.Close(); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		data := contents(t, open(t, connect(t, cluster, checked), "/log", unix.O_RDONLY))
		for k := range clients {
			at := 0
			for i := range each {
				line := fmt.Appendf(nil, "client %d line %3d\n", k, i)
				next := bytes.Index(data[at:], line)
				if next < 0 {
					t.Fatalf("line %d of client %d is lost, torn or out of order", i, k)
				}
				at += next
			}
		}
		if want := clients * each * len("client 0 line 000\n"); len(data) != want {
			t.Errorf("%d bytes, want %d", len(data), want)
		}
	})
}

// L8: a client that has not heard of the master asks, though it holds a lease.
func TestLeasesEndWithTheirValidity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := memcluster.Start(t, memcluster.Options{LeaseTime: 200 * time.Millisecond, SessionTimeout: time.Minute})
		c := connect(t, cluster, checked)
		f := create(t, c, "/file")
		stat := func() {
			_, err := c.GetAttr(t.Context(), f.Inode())
			must(t, err)
		}
		lease := c.cache.Lease(f.Inode())
		cluster.Mute(true)
		eventually(t, "the lease is not valid any more", func() bool {
			attr := Attr{Inode: f.Inode(), Change: math.MaxUint64}
			fstypes.SetLease(&attr, lease)
			return c.AttrTTL(&attr) == 0
		})
		costs(t, cluster, "stat without validity", stat, map[string]int{"GetAttr": 1})
		cluster.Mute(false)
		eventually(t, "the lease is valid again", func() bool { return c.cache.Lease(f.Inode()) != nil })
		costs(t, cluster, "stat with validity", stat, nil)
	})
}

func TestUnwrittenDataOutlivesARestartOfTheMaster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := leasingSmall(t)
		a, b := connect(t, cluster, checked), connect(t, cluster, checked)
		f := create(t, a, "/file")
		mustWrite(t, f, []byte("before"), 0)
		_, err := b.Stat(t.Context(), "/absent")
		wantKind(t, "stat", err, proto.NotFound)
		cluster.RestartMaster()
		eventually(t, "the lease is claimed", func() bool { return cluster.Lease(f.Inode()) == pb.LeaseMode_LEASE_EXCLUSIVE })
		if got := contents(t, open(t, b, "/file", unix.O_RDONLY)); string(got) != "before" {
			t.Errorf("the other client reads %q", got)
		}
		must(t, create(t, a, "/absent").Close())
		_, err = b.Stat(t.Context(), "/absent") // nothing was kept from before the restart
		must(t, err)
	})
}

// slowCaches is a kernel that holds on to pages until released.
type slowCaches struct {
	release chan struct{}
	attrs   chan proto.InodeID
}

func (s slowCaches) DropAttrs(ino proto.InodeID) bool { s.attrs <- ino; return true }
func (s slowCaches) DropPages(proto.InodeID)          { <-s.release }
func (slowCaches) DropNames(proto.InodeID, []string)  {}

// lockedPages is a kernel that holds a lock on a page while it writes it.
type lockedPages struct{ page sync.RWMutex }

func (*lockedPages) DropAttrs(proto.InodeID) bool      { return true }
func (*lockedPages) DropNames(proto.InodeID, []string) {}

func (p *lockedPages) DropPages(proto.InodeID) {
	p.page.Lock()
	defer p.page.Unlock()
}

// Two kernels that want the lease of each other, with pages locked in both, must not
// wait for ever.
func TestARecallDoesNotWaitForPagesOfAWriter(t *testing.T) {
	cluster := leasingSmall(t) // in real time, because lockedPages blocks on a mutex
	a, b := connect(t, cluster, checked), connect(t, cluster, checked)
	fa := create(t, a, "/file")
	fb := open(t, b, "/file", unix.O_RDWR)
	var both sync.WaitGroup
	for _, f := range []*File{fa, fb} {
		kernel := &lockedPages{}
		f.c.SetCaches(kernel)
		for k := range 2 {
			both.Go(func() {
				for i := range 20 {
					kernel.page.RLock()
					_, err := f.WriteAt([]byte("x"), int64(2*i+k))
					kernel.page.RUnlock()
					if err != nil {
						t.Error(err)
					}
				}
			})
		}
	}
	both.Wait()
}

func TestARecallWaitsForPages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := leasingSmall(t)
		a, b := connect(t, cluster, checked), connect(t, cluster, checked)
		f := create(t, a, "/file")
		caches := slowCaches{release: make(chan struct{}), attrs: make(chan proto.InodeID, 16)}
		a.SetCaches(caches)
		done := make(chan error, 1)
		go func() {
			size := uint64(0)
			_, err := b.SetAttr(context.Background(), root, f.Inode(), SetAttr{Size: &size})
			done <- err
		}()
		<-caches.attrs
		select {
		case err := <-done:
			t.Fatalf("another client's change went through before the pages were dropped: %v", err)
		case <-time.After(50 * time.Millisecond):
		}
		close(caches.release)
		must(t, <-done)
	})
}

// What another client has cut off is not written to.
func TestAWriteAfterATruncationByAnotherClient(t *testing.T) {
	onBusyCluster(t, func(t *testing.T, cluster *busyCluster) {
		a, b := connect(t, cluster, checked), connect(t, cluster, checked)
		f := create(t, b, "/file")
		mustWrite(t, f, []byte("before"), 0)
		size := uint64(0)
		_, err := a.SetAttr(t.Context(), root, f.Inode(), SetAttr{Size: &size})
		must(t, err)
		mustWrite(t, f, []byte("after"), 0)
		if got := contents(t, open(t, a, "/file", unix.O_RDONLY)); string(got) != "after" {
			t.Errorf("read %q", got)
		}
		must(t, f.Sync(t.Context()))
	})
}

func TestLeasesAreBounded(t *testing.T) {
	onBusyCluster(t, func(t *testing.T, cluster *busyCluster) {
		const limit = 64
		c := connect(t, cluster, checked, maxLeases(limit))
		inodes := []proto.InodeID{c.root}
		for i := range 300 { // each under an exclusive lease
			last := create(t, c, fmt.Sprintf("/file-%d", i))
			inodes = append(inodes, last.Inode())
			mustWrite(t, last, []byte("data"), 0)
			if i%3 > 0 {
				must(t, last.Close())
			}
		}
		eventually(t, "leases are given back", func() bool {
			held := 0
			for _, ino := range inodes {
				if c.cache.Lease(ino) != nil {
					held++
				}
			}
			return held <= limit
		})
		other := connect(t, cluster, checked)
		for i := range 300 {
			if got := contents(t, open(t, other, fmt.Sprintf("/file-%d", i), unix.O_RDONLY)); string(got) != "data" {
				t.Fatalf("file %d reads %q", i, got)
			}
		}
	})
}

// What the kernel was told of a file it forgets when a commit changes that, unless it has written to the file itself
// since: it asks again then anyhow.
func TestTheKernelForgetsWhatACommitChanges(t *testing.T) {
	onBusyCluster(t, func(t *testing.T, cluster *busyCluster) {
		c := connect(t, cluster, checked)
		f := create(t, c, "/f")
		defer f.Close()
		dropped := make(droppedAttrs, 10)
		c.SetCaches(dropped)
		commit := func(kernelWrote bool) (forgets bool) {
			attr, _ := c.cache.Attr(f.Inode())
			if c.AttrTTL(&attr) == 0 {
				t.Fatal("the kernel is told nothing")
			}
			mustWrite(t, f, noise(1, 4096), int64(attr.Size))
			if kernelWrote {
				c.Written(f.Inode())
			}
			must(t, f.Flush(t.Context()))
			c.cache.AwaitInvalidation()
			select {
			case <-dropped:
				return true
			default:
				return false
			}
		}
		if !commit(false) {
			t.Error("the kernel keeps an old size")
		}
		if commit(true) {
			t.Error("the kernel is told what it knows")
		}
		if !commit(false) {
			t.Error("the kernel keeps an old size that it was told after a write")
		}
	})
}

// The kernel is not told for long what this client has changed since.
func TestOldAttributesAreNotKept(t *testing.T) {
	onBusyCluster(t, func(t *testing.T, cluster *busyCluster) {
		c := connect(t, cluster, checked)
		f := create(t, c, "/f")
		defer f.Close()
		old, _ := c.cache.Attr(f.Inode())
		if c.AttrTTL(&old) == 0 {
			t.Fatal("no lease")
		}
		mustWrite(t, f, noise(1, 4096), 0)
		must(t, f.Flush(t.Context()))
		if ttl := c.AttrTTL(&old); ttl != 0 {
			t.Errorf("attributes of before are kept for %v", ttl)
		}
	})
}
