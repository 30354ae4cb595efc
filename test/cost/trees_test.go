package cost

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/pathcache"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/internal/expect"
	"github.com/distrifs/distrifs/test/memcluster"
)

// command returns a client like that of a file command.
func (c *cluster) command() *client.Client {
	opts := c.options()
	opts.NoLeases, opts.NamesBehind = true, false
	command, err := client.Dial(pathcache.Mark(c.t.Context()), memcluster.MasterAddress, opts)
	expect.NoError(c.t, err)
	c.t.Cleanup(func() { expect.NoError(c.t, command.Close()) })
	return command
}

func TestCostOfDeepPathsWithoutLeases(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		const depth = 100
		ctx, deepest := t.Context(), strings.Repeat("/d", depth)
		maker, walker := c.command(), c.command()
		c.costs("mkdir -p", counts{"Mkdir": depth, "Lookup": 3 * depth}, func() { expect.NoError(t, maker.MkdirAll(ctx, deepest, 0o755)) })
		c.costs("list each level by its path", counts{"Lookup": depth, "ReadDir": depth}, func() {
			for level := range depth {
				entries, err := walker.List(ctx, deepest[:2*level+2])
				if err != nil || len(entries) != min(1, depth-1-level) {
					t.Fatalf("level %d: %v, %v", level, entries, err)
				}
			}
		})
	})
}

func TestRememberedDirectoriesFollowChanges(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx, own, other := t.Context(), c.command(), c.command()
		want := func(name string, kind proto.Kind) {
			t.Helper()
			if _, err := own.Stat(ctx, name); proto.KindOf(err) != kind {
				t.Errorf("stat %s: %v, want %v", name, err, kind)
			}
		}
		expect.NoError(t, own.MkdirAll(ctx, "/a/b/c", 0o755))
		expect.NoError(t, own.RenamePath(ctx, "/a/b", "/a/moved"))
		want("/a/b/c", proto.NotFound)
		want("/a/moved/c/../c", proto.OK)

		expect.NoError(t, own.RemoveAll(ctx, "/a/moved"))
		expect.NoError(t, other.MkdirAll(ctx, "/a/moved/new", 0o755))
		want("/a/moved/new", proto.OK)

		expect.NoError(t, other.RemoveAll(ctx, "/a"))
		expect.NoError(t, other.MkdirAll(ctx, "/a/moved/newer", 0o755))
		time.Sleep(5 * time.Second) // the master frees the old directories
		want("/a/moved/newer", proto.OK)
	})
}

func TestCostOfCreatingWhileAnotherClientLists(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		const listings, between = 5, 100
		a, b := c.mount(), c.mount()
		dir, made := mkdir(t, a, proto.RootInode, "d"), 0
		limit := counts{
			"Mknod": 20 + 3*listings, "Acquire": listings, "ReadDir": 3 * listings, "Reserve": 10,
			messages: listings * between / 10, operations: listings * between,
		}
		c.costs("create and list", limit, func() {
			for range listings {
				_, err := b.ReadDir(t.Context(), root, dir, 0, client.NoAttrs)
				expect.NoError(t, err)
				for range between {
					_, err := a.Mknod(t.Context(), root, dir, fmt.Sprint(made), syscall.S_IFREG|0o644, 0)
					expect.NoError(t, err)
					made++
				}
			}
		})
	})
}

// The kernel asks for a directory's attributes in each stat below it, as in ls -l.
func TestCostOfReadingADirectoryThatAnotherClientFills(t *testing.T) {
	const changes, readsPerChange = 50, 30
	run(t, func(t *testing.T, c *cluster) {
		writer, lister := c.mount(), c.mount()
		dir := mkdir(t, writer, proto.RootInode, "spool")
		round := func(i int) {
			_, err := writer.Mknod(t.Context(), root, dir, fmt.Sprint(i), syscall.S_IFREG|0o644, 0)
			expect.NoError(t, err)
			for range readsPerChange {
				if attr, err := lister.GetAttr(t.Context(), dir); err != nil || attr.Size != uint64(i+1) {
					t.Fatalf("the size is %d after %d changes: %v", attr.Size, i+1, err)
				}
			}
		}
		const warmUp = 5 // until it is contended
		for i := range warmUp {
			round(i)
		}
		c.costs("reads beside creates", counts{"Mknod": changes, "GetAttr": changes, recalls: changes}, func() {
			for i := range changes {
				round(warmUp + i)
			}
		})
	})
}
