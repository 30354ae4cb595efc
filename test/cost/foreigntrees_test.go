package cost

import (
	"fmt"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// makeTree creates so many entries at each level below dir, files at the last, and counts them.
func makeTree(t *testing.T, c *client.Client, dir proto.InodeID, shape ...int) (entries int) {
	for i := range shape[0] {
		if len(shape) > 1 {
			entries += makeTree(t, c, mkdir(t, c, dir, fmt.Sprint(i)), shape[1:]...)
			continue
		}
		f, err := c.CreateInode(t.Context(), root, dir, fmt.Sprint(i), 0o644, syscall.O_WRONLY)
		expect.NoError(t, err)
		expect.NoError(t, f.Close())
	}
	return entries + shape[0]
}

type visitor func(dir proto.InodeID, name string, attr client.Attr) error

// walkTree makes the calls of a mount under fts(3), and visits a directory after its entries.
func walkTree(t *testing.T, c *client.Client, dir proto.InodeID, visit visitor) {
	walkInOrder(t, c, dir, onlyStat, visit)
}

func walkInOrder(t *testing.T, c *client.Client, dir proto.InodeID, pre, post visitor) {
	var entries []client.DirEntry
	for cookie := uint64(0); ; cookie = entries[len(entries)-1].Cookie {
		page, err := c.ReadDir(t.Context(), root, dir, cookie, client.KnownAttrs)
		expect.NoError(t, err)
		if entries = append(entries, page.Entries...); page.End {
			break
		}
	}
	for _, e := range entries {
		attr, err := c.Lookup(t.Context(), root, dir, e.Name)
		expect.NoError(t, err)
		if expect.NoError(t, pre(dir, e.Name, attr)); attr.IsDir() {
			walkInOrder(t, c, attr.Inode, pre, post)
		}
		expect.NoError(t, post(dir, e.Name, attr))
	}
}

func onlyStat(proto.InodeID, string, client.Attr) error { return nil }

func chown(t *testing.T, c *client.Client, uid uint32) visitor {
	return func(_ proto.InodeID, _ string, attr client.Attr) error {
		_, err := c.SetAttr(t.Context(), root, attr.Inode, client.SetAttr{UID: &uid})
		return err
	}
}

func TestCostOfAnotherClientsTree(t *testing.T) {
	for name, shape := range map[string][]int{"flat": {400}, "deep": {8, 4, 3, 3}} {
		each := func(program string, test func(c *cluster, a, b *client.Client, dir proto.InodeID, entries int)) {
			t.Run(name+" "+program, func(t *testing.T) {
				run(t, func(t *testing.T, c *cluster) {
					a := c.owner()
					dir := mkdir(t, a, proto.RootInode, "tree")
					test(c, a, c.mount(), dir, makeTree(t, a, dir, shape...))
				})
			})
		}
		each("du", func(c *cluster, _, b *client.Client, dir proto.InodeID, _ int) {
			c.costs("du", counts{"Lookup": 10, "ReadDir": 20}, func() { walkTree(c.t, b, dir, onlyStat) })
		})
		each("chown", func(c *cluster, a, b *client.Client, dir proto.InodeID, entries int) {
			limit := counts{"Lookup": 10, "ReadDir": 25, "SetAttr": 6, operations: entries, messages: 25}
			for _, uid := range []uint32{5, 6} { // the second time, both have the tree cached
				c.costs("chown -R", limit, func() { walkTree(c.t, b, dir, chown(c.t, b, uid)) })
				walkTree(c.t, a, dir, func(_ proto.InodeID, name string, attr client.Attr) error {
					if attr.UID != uid {
						return fmt.Errorf("%s belongs to %d, want %d", name, attr.UID, uid)
					}
					return nil
				})
				time.Sleep(2 * time.Second)
			}
		})
		each("chmod", func(c *cluster, _, b *client.Client, dir proto.InodeID, entries int) {
			chmod := func(_ proto.InodeID, _ string, attr client.Attr) error {
				_, err := b.SetAttr(c.t.Context(), root, attr.Inode, client.SetAttr{Mode: new(uint32(0o775))})
				return err
			}
			limit := counts{"Lookup": 10, "ReadDir": 25, "SetAttr": 6, operations: entries, messages: 25}
			c.costs("chmod -R", limit, func() { walkInOrder(c.t, b, dir, chmod, onlyStat) })
		})
		each("rm", func(c *cluster, _, b *client.Client, dir proto.InodeID, entries int) {
			limit := counts{"Lookup": 10, "ReadDir": 30, "GetAttr": 1, "Acquire": 3, "Unlink": 8, "Rmdir": 3, operations: entries, messages: 35}
			c.costs("rm -r", limit, func() {
				walkTree(c.t, b, dir, func(dir proto.InodeID, name string, attr client.Attr) error {
					if attr.IsDir() {
						return b.Rmdir(c.t.Context(), root, dir, name)
					}
					return b.Unlink(c.t.Context(), root, dir, name)
				})
			})
		})
	}
}

func TestBatchesSpareWhatAnotherClientUses(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		a, b := c.owner(), c.mount()
		dir := mkdir(t, a, proto.RootInode, "tree")
		makeTree(t, a, dir, 200)
		var names []string // in the order of the listing
		walkTree(t, b, dir, func(_ proto.InodeID, name string, _ client.Attr) error {
			names = append(names, name)
			return nil
		})
		change := func(first, end int) {
			for i := first; i < end; i++ {
				attr, err := b.Lookup(t.Context(), root, dir, names[i])
				expect.NoError(t, err)
				expect.NoError(t, chown(t, b, 5)(dir, "", attr))
			}
		}
		c.costs("change the same files repeatedly", counts{"SetAttr": 30, recalls: 3}, func() {
			for range 10 {
				change(0, 3)
			}
		})
		time.Sleep(2 * time.Second)
		log := open(t, a, "/tree/"+names[20], os.O_WRONLY)
		write(t, log, noise(1, small), 0)
		expect.NoError(t, log.Sync(t.Context()))
		// Three single recalls, the directory, and a batch of 32 without the open file.
		c.costs("change a few files", counts{"SetAttr": 3, "ReadDir": 1, operations: 3, messages: 3, recalls: 35}, func() { change(10, 16) })
		c.costs("go on writing", counts{writes: replicas, bytesWritten: replicas * small, operations: 1, messages: 2}, func() {
			write(t, log, noise(2, small), 0)
			expect.NoError(t, log.Close())
		})
	})
}
