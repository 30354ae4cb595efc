package meta

import (
	"slices"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto/pb"
)

// Two requests on one name pass their checks before either is applied. The second then removes an
// inode that its check did not see, and must recall that one's leases too.
func TestRemovalRecallsTheInodeThatTookTheNameMeanwhile(t *testing.T) {
	const syncTime = 100 * time.Millisecond
	type change func(one *client, ino uint64) error
	rename := func(from string) change {
		return func(one *client, _ uint64) error {
			_, err := one.api().Rename(one.c.t.Context(), &pb.RenameRequest{Caller: one.changes(), Parent: 1, Name: []byte(from), NewParent: 1, NewName: []byte("name")})
			return err
		}
	}
	link := func(one *client, ino uint64) error {
		_, err := one.api().Link(one.c.t.Context(), &pb.LinkRequest{Caller: one.changes(), Inode: ino, Parent: 1, Name: []byte("name")})
		return err
	}
	unlink := func(one *client, _ uint64) error {
		_, err := one.api().Unlink(one.c.t.Context(), &pb.UnlinkRequest{Caller: one.changes(), Parent: 1, Name: []byte("name")})
		return err
	}
	for name, test := range map[string]struct {
		other         string // the second file
		first, second change
	}{
		"rename and unlink": {"name", rename("x"), unlink},
		"rename and rename": {"y", rename("x"), rename("y")},
		"link and rename":   {"y", link, rename("y")},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 3, withLeases, func(c *cluster) {
				a, b, watcher := c.connect(&pb.Hello{}), c.connect(&pb.Hello{}), c.holder()
				defer a.vanish()
				defer b.vanish()
				defer watcher.vanish()
				ino := a.file("x").Attr.Inode
				a.file(test.other)
				must[*pb.AttrReply](c.t)(a.api().Link(c.t.Context(), &pb.LinkRequest{Caller: a.changes(), Inode: ino, Parent: 1, Name: []byte("kept")}))
				c.disk.SetHook(func(op disk.Op, _ string) error {
					if op == disk.OpSync {
						time.Sleep(syncTime)
					}
					return nil
				})
				var secondErr error
				second := later(func() {
					time.Sleep(syncTime / 2)
					secondErr = test.second(b, ino)
				})
				if err := test.first(a, ino); err != nil {
					c.t.Fatal(err)
				}
				time.Sleep(syncTime / 2)
				getAttr := func() *pb.AttrReply {
					return must[*pb.AttrReply](c.t)(watcher.api().GetAttr(c.t.Context(), &pb.GetAttrRequest{Caller: watcher.asks(), Inode: ino}))
				}
				between := getAttr()
				if <-second; secondErr != nil {
					c.t.Fatal(secondErr)
				}
				after := getAttr()
				if after.Attr.Nlink != between.Attr.Nlink-1 {
					c.t.Fatalf("the link count went from %d to %d", between.Attr.Nlink, after.Attr.Nlink)
				}
				if slices.Contains(between.Grants.GetShared(), ino) {
					c.t.Error("a lease covers the old link count")
				}
			})
		})
	}
}
