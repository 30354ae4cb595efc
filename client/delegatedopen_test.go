package client

import (
	"bytes"
	"fmt"
	"testing"
	"testing/synctest"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/memcluster"
)

// openedHere gives a file that c made, closed and opened again without a call.
func openedHere(t *testing.T, cluster *memcluster.Cluster, c *Client, name string, content []byte) *File {
	t.Helper()
	f := create(t, c, name)
	mustWrite(t, f, content, 0)
	must(t, f.Close())
	eventually(t, "the open of who made it is released", func() bool { return cluster.Opens(f.Inode()) == 0 })
	costs(t, cluster, "open", func() { f = open(t, c, name, unix.O_RDONLY) }, nil)
	if cluster.Opens(f.Inode()) != 0 {
		t.Fatal("the master heard of an open")
	}
	return f
}

// staysUntilClosed wants a file without a name to be there until it is closed, and gone then.
func staysUntilClosed(t *testing.T, cluster *memcluster.Cluster, f *File, content []byte) {
	t.Helper()
	eventually(t, "the master hears of the open", func() bool { return cluster.Opens(f.Inode()) == 1 })
	if got := contents(t, f); !bytes.Equal(got, content) {
		t.Fatalf("%d bytes, or others than were written", len(got))
	}
	must(t, f.Close())
	eventually(t, "the master hears of the close", func() bool { return cluster.Opens(f.Inode()) == 0 })
	eventually(t, "the file goes", func() bool {
		_, err := f.c.view.RPC.GetAttr(t.Context(), f.Inode())
		return proto.KindOf(err) == proto.Stale
	})
}

func TestOpenHereLosesItsNameElsewhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := leasingSmall(t)
		a, b := connect(t, cluster, checked), connect(t, cluster, checked)
		content := noise(1, 10_000)
		f := openedHere(t, cluster, a, "/f", content)
		must(t, b.Remove(t.Context(), "/f"))
		if cluster.Opens(f.Inode()) != 1 {
			t.Error("the lease was given back before the master knew of the open")
		}
		staysUntilClosed(t, cluster, f, content)
	})
}

func TestOpenHereLosesItsNameByItsOwnClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := leasingSmall(t)
		a := connect(t, cluster, checked)
		content := noise(2, 10_000)
		f := openedHere(t, cluster, a, "/f", content)
		must(t, a.Remove(t.Context(), "/f"))
		staysUntilClosed(t, cluster, f, content)
	})
}

func TestOpenHereIsReplaced(t *testing.T) {
	for _, own := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			cluster := leasingSmall(t)
			a, b := connect(t, cluster, checked), connect(t, cluster, checked)
			content := noise(3, 10_000)
			f := openedHere(t, cluster, a, "/f", content)
			must(t, create(t, b, "/other").Close())
			who := b
			if own {
				who = a
			}
			must(t, who.RenamePath(t.Context(), "/other", "/f"))
			staysUntilClosed(t, cluster, f, content)
		})
	}
}

// What is open here is claimed when the session resumes, and what was closed meanwhile is not.
func TestOpensHereAreClaimed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := leasingSmall(t)
		a := connect(t, cluster, checked)
		content := noise(4, 10_000)
		f := openedHere(t, cluster, a, "/f", content)
		g := openedHere(t, cluster, a, "/g", content)
		a.sessions.Resync()
		eventually(t, "both are claimed", func() bool { return cluster.Opens(f.Inode()) == 1 && cluster.Opens(g.Inode()) == 1 })
		must(t, g.Close())
		eventually(t, "one is released", func() bool { return cluster.Opens(g.Inode()) == 0 })
		cluster.RestartMaster()
		eventually(t, "the other is claimed of the new master", func() bool { return cluster.Opens(f.Inode()) == 1 })
		must(t, a.Remove(t.Context(), "/f"))
		staysUntilClosed(t, cluster, f, content)
	})
}

// A session that expired takes its opens along; its files are opened again.
func TestOpensHereOfAnExpiredSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := leasingSmall(t)
		a, b := connect(t, cluster, checked), connect(t, cluster, checked)
		content := noise(5, 10_000)
		f := openedHere(t, cluster, a, "/f", content)
		cluster.Expire()
		eventually(t, "it is opened again", func() bool { return cluster.Opens(f.Inode()) == 1 })
		must(t, b.Remove(t.Context(), "/f"))
		staysUntilClosed(t, cluster, f, content)
	})
}

// The master hears of open directories as of files, whatever is done to them meanwhile, and after the end of a session.
func TestOpenDirectories(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := leasingSmall(t)
		a := connect(t, cluster, checked)
		ctx := t.Context()
		must(t, a.MkdirAll(ctx, "/d", 0o755))
		attr, err := a.Stat(ctx, "/d")
		must(t, err)
		for range 2 {
			costs(t, cluster, "open", func() { must(t, a.OpenDir(ctx, attr.Inode)) }, nil)
		}
		_, err = a.SetAttr(ctx, root, attr.Inode, SetAttr{Mtime: &TimeSet{Now: true}})
		must(t, err)
		a.CloseDir(attr.Inode)
		a.sessions.Resync()
		eventually(t, "it is claimed", func() bool { return cluster.Opens(attr.Inode) == 1 })
		cluster.Expire()
		eventually(t, "it is opened again", func() bool { return cluster.Opens(attr.Inode) == 1 })
		a.CloseDir(attr.Inode)
		eventually(t, "it is released", func() bool { return cluster.Opens(attr.Inode) == 0 })
	})
}

// Who gives leases back of its own accord says what is open.
func TestOpenHereOutlivesItsLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := leasingSmall(t)
		a := connect(t, cluster, checked, maxLeases(16))
		content := noise(6, 10_000)
		f := openedHere(t, cluster, a, "/f", content)
		for i := range 40 {
			must(t, create(t, a, fmt.Sprint("/", i)).Close())
		}
		eventually(t, "the lease is given back", func() bool { return cluster.Lease(f.Inode()) == pb.LeaseMode_LEASE_NONE })
		must(t, a.Remove(t.Context(), "/f"))
		staysUntilClosed(t, cluster, f, content)
	})
}
