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
)

// command returns a client like that of a file command.
func (c *cluster) command() *client.Client {
	opts := c.options()
	opts.NoLeases, opts.NamesBehind = true, false
	command, err := client.Dial(pathcache.Mark(c.t.Context()), masterAddress, opts)
	must(c.t, err)
	c.t.Cleanup(func() { must(c.t, command.Close()) })
	return command
}

func TestCostOfDeepPathsWithoutLeases(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		const depth = 100
		ctx, deepest := t.Context(), strings.Repeat("/d", depth)
		maker, walker := c.command(), c.command()
		c.costs("mkdir -p", counts{"Mkdir": depth, "Lookup": 3 * depth}, func() { must(t, maker.MkdirAll(ctx, deepest, 0o755)) })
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
		must(t, own.MkdirAll(ctx, "/a/b/c", 0o755))
		must(t, own.RenamePath(ctx, "/a/b", "/a/moved"))
		want("/a/b/c", proto.NotFound)
		want("/a/moved/c/../c", proto.OK)

		must(t, own.RemoveAll(ctx, "/a/moved"))
		must(t, other.MkdirAll(ctx, "/a/moved/new", 0o755))
		want("/a/moved/new", proto.OK)

		must(t, other.RemoveAll(ctx, "/a"))
		must(t, other.MkdirAll(ctx, "/a/moved/newer", 0o755))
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
				must(t, err)
				for range between {
					_, err := a.Mknod(t.Context(), root, dir, fmt.Sprint(made), syscall.S_IFREG|0o644, 0)
					must(t, err)
					made++
				}
			}
		})
	})
}
