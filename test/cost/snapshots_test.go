package cost

import (
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/tools/treesync"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// A user's permissions are checked against the live tree too, which costs no request for each file.
func TestCostOfReadingASnapshot(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		const count = 200
		ctx, maker := t.Context(), c.mount()
		expect.NoError(t, maker.MkdirAll(ctx, "/d", 0o755))
		for n := range count {
			expect.NoError(t, open(t, maker, fmt.Sprint("/d/", n), os.O_CREATE|os.O_WRONLY).Close())
		}
		_, err := maker.CreateSnapshot(ctx, "/", "s", nil)
		expect.NoError(t, err)
		read := func(who string, uid uint32, limits counts) {
			m, cred := c.mount(), client.Cred{UID: uid, GID: uid}
			dir, err := m.Stat(ctx, "/.snapshots/s/d")
			expect.NoError(t, err)
			readAll := func() {
				for n := range count {
					attr, err := m.Find(ctx, cred, dir.Inode, fmt.Sprint(n))
					expect.NoError(t, err)
					f, err := m.OpenInode(ctx, cred, attr.Inode, uint32(os.O_RDONLY))
					expect.NoError(t, err)
					expect.NoError(t, f.Close())
				}
			}
			c.costs("the first pass of "+who, limits, readAll)
			c.costs("the second pass of "+who, counts{}, readAll)
		}
		read("root", 0, counts{"Lookup": 4, "ReadDir": 3})
		read("a user", 1001, counts{"Lookup": 8, "ReadDir": 6, "GetAttr": 1, "Open": 4})
		expect.NoError(t, maker.RemoveTree(ctx, "/d", nil))
		time.Sleep(time.Minute) // the files are freed
		read("a user in a removed directory", 1001, counts{"Lookup": 4, "ReadDir": 3})
	})
}

func TestPathsIntoASnapshotAreCached(t *testing.T) {
	for _, uid := range []uint32{0, 1001} {
		run(t, func(t *testing.T, c *cluster) {
			ctx, maker := t.Context(), c.mount()
			m := c.mount(func(o *client.Options) { o.Cred = client.Cred{UID: uid, GID: uid} })
			want := func(name string, kind proto.Kind) client.Attr {
				t.Helper()
				attr, err := m.Stat(ctx, name)
				if proto.KindOf(err) != kind {
					t.Errorf("user %d: stat %s: %v, want %v", uid, name, err, kind)
				}
				return attr
			}
			take := func(name string) {
				_, err := maker.CreateSnapshot(ctx, "/", name, nil)
				expect.NoError(t, err)
			}
			writeFile(t, maker, "/f", nil)
			want("/.snapshots", proto.NotFound)
			take("first")
			walk := func() {
				want("/.snapshots/first/f", proto.OK)
				want("/.snapshots/second", proto.NotFound)
			}
			walk()
			walk()
			c.costs("another walk", counts{}, walk)

			take("second")
			want("/.snapshots/second/f", proto.OK)
			if size := want("/.snapshots", proto.OK).Size; size != 2 {
				t.Errorf("it seems to have %d snapshots", size)
			}
			for _, closed := range []bool{true, false} {
				_, err := maker.SetSnapshotAccess(ctx, "/", closed)
				expect.NoError(t, err)
				if closed && uid != 0 {
					want("/.snapshots/first", proto.Access)
				} else if mode := want("/.snapshots", proto.OK).Mode; (mode&0o005 == 0) != closed {
					t.Errorf("closed: %v, but the mode is %o", closed, mode)
				}
			}
			expect.NoError(t, maker.DeleteSnapshot(ctx, "/", "second"))
			walk()
			expect.NoError(t, maker.DeleteSnapshot(ctx, "/", "first"))
			want("/.snapshots", proto.NotFound)
		})
	}
}

func TestCostOfAClone(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx, owner, writer := t.Context(), c.owner(), c.mount()
		names := makeTree(t, owner, mkdir(t, owner, proto.RootInode, "tree"), 4, 100)
		snapshot, err := owner.CreateSnapshot(ctx, "/tree", "s", nil)
		expect.NoError(t, err)
		dest := mkdir(t, writer, proto.RootInode, "clone")
		_, err = writer.Stat(ctx, "/tree/0")
		expect.NoError(t, err)
		clone := treesync.Clone{Client: c.command(), Writer: writer, Path: "/tree", Snapshot: snapshot.Snapshot}
		limit := counts{"Lookup": 2, "GetAttr": 1, "CopyPolicy": 1, "DiffSnapshots": 1, "Reserve": 4, messages: 10, operations: 2*names + 1}
		c.costs("clone", limit, func() { expect.NoError(t, clone.Fill(ctx, proto.RootInode, dest)) })
		user := c.command()
		_, err = user.Stat(ctx, "/tree/0")
		expect.NoError(t, err)
		c.costs("change the source beside the clone", counts{"Lookup": 1, "Mkdir": 1, recalls: 0}, func() {
			expect.NoError(t, user.MkdirAll(ctx, "/tree/new", 0o755))
		})
		got, want := describeByPaths(t, user, "/clone"), describeByPaths(t, user, "/tree/.snapshots/s")
		if len(got) != names || !slices.EqualFunc(got, want, func(a, b string) bool { return a[len("/clone"):] == b[len("/tree/.snapshots/s"):] }) {
			t.Errorf("the clone has %q, want %q", got, want)
		}
	})
}
