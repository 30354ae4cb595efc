package cost

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/tools/treelist"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// describeTree walks as du does, and returns a line for each entry and each failure.
func describeTree(t *testing.T, c *client.Client, name string, list func(context.Context, string, *client.Attr) ([]client.DirEntry, error)) (lines []string) {
	var visit func(name string, dir *client.Attr)
	visit = func(name string, dir *client.Attr) {
		entries, err := list(t.Context(), name, dir)
		if err != nil {
			lines = append(lines, err.Error())
		}
		for _, e := range entries {
			if lines = append(lines, fmt.Sprint(name, "/", e.Name, " ", e.Attr.Size)); e.Attr.IsDir() {
				visit(name+"/"+e.Name, e.Attr)
			}
		}
	}
	top, err := c.Stat(t.Context(), name)
	expect.NoError(t, err)
	visit(name, &top)
	return lines
}

// describeByPaths is describeTree with a List of each path.
func describeByPaths(t *testing.T, c *client.Client, name string) []string {
	return describeTree(t, c, name, func(ctx context.Context, name string, _ *client.Attr) ([]client.DirEntry, error) {
		return c.List(ctx, name)
	})
}

func TestCostOfACommandsWalk(t *testing.T) {
	for name, test := range map[string]struct {
		shape    []int
		requests int
	}{
		"wide": {[]int{400, 1}, 14}, "bushy": {[]int{8, 8, 8, 1}, 18}, "binary": {[]int{2, 2, 2, 2, 2, 2, 2, 2, 1}, 20},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				owner, command := c.owner(), c.command()
				entries := makeTree(t, owner, mkdir(t, owner, proto.RootInode, "tree"), test.shape...)
				var lines []string
				c.costs("du", counts{"Lookup": 2, "ReadDir": test.requests}, func() { // the owner has all leases
					lines = describeTree(t, command, "/tree", treelist.New(command).List)
				})
				if want := describeByPaths(t, command, "/tree"); len(lines) != entries || !slices.Equal(lines, want) {
					t.Errorf("found %d of %d entries:\n%q\nwant\n%q", len(lines), entries, lines, want)
				}
			})
		})
	}
}

func TestACommandsWalkFindsWhatPathsDo(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx, owner := t.Context(), c.owner()
		top := mkdir(t, owner, proto.RootInode, "tree")
		for _, mode := range []uint32{0o700, 0o701, 0o704, 0o705, 0o755} {
			dir := mkdir(t, owner, top, fmt.Sprintf("%o", mode))
			makeTree(t, owner, dir, 3, 2, 2)
			_, err := owner.SetAttr(ctx, root, dir, client.SetAttr{Mode: &mode})
			expect.NoError(t, err)
		}
		long := mkdir(t, owner, top, "long") // more than one reply holds
		for i := range 3000 {
			_, err := owner.Mknod(ctx, root, long, fmt.Sprint(i), syscall.S_IFREG|0o644, 0)
			expect.NoError(t, err)
		}
		write(t, open(t, owner, "/tree/755/2/1/1", syscall.O_WRONLY), noise(1, small), 0) // only its writer knows the size

		user := c.mount(func(o *client.Options) {
			o.NoLeases, o.NamesBehind, o.PermissionsChecked, o.Cred = true, false, false, client.Cred{UID: 7, GID: 7}
		})
		got, want := describeTree(t, user, "/tree", treelist.New(user).List), describeByPaths(t, user, "/tree")
		if !slices.Equal(got, want) {
			t.Errorf("found\n%q\nwant\n%q", got, want)
		}
		for _, line := range []string{fmt.Sprint("/tree/755/2/1/1 ", small), "list /tree/704/0: permission denied", "list /tree/701: permission denied"} {
			if !slices.Contains(got, line) {
				t.Errorf("no %q in %q", line, got[:20])
			}
		}
	})
}

// cp -r renames each file into place while it enters new directories.
func TestCostOfRenamesWithoutLeases(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		const dirs = 20
		ctx, command, owner := t.Context(), c.command(), c.owner()
		makeTree(t, owner, mkdir(t, owner, proto.RootInode, "tree"), dirs, 2)
		_, err := command.Stat(ctx, "/tree")
		expect.NoError(t, err)
		c.costs("rename", counts{"Lookup": dirs, "Rename": 2 * dirs}, func() {
			var renames sync.WaitGroup
			for i := range dirs {
				renames.Go(func() {
					for file := range 2 {
						name := fmt.Sprint("/tree/", i, "/", file)
						if err := command.RenamePath(ctx, name, name+".new"); err != nil {
							t.Error(err)
						}
					}
				})
			}
			renames.Wait()
		})
		for _, test := range []struct {
			from, to string
			want     proto.Kind
		}{
			{"/tree/none", "/x", proto.NotFound}, {"/tree/none/", "/x", proto.NotFound}, {"/tree/none", "/x/", proto.NotFound},
			{"/tree/0/0.new/", "/x", proto.NotDir}, {"/tree/0/0.new", "/x/", proto.NotDir}, {"/tree/0/.", "/x", proto.Busy},
			{"/tree/0", "/tree/1/..", proto.Busy}, {"", "/x", proto.NotFound}, {"/tree/0/", "/x", proto.OK}, {"/x", "/y/", proto.OK},
		} {
			if err := command.RenamePath(ctx, test.from, test.to); proto.KindOf(err) != test.want {
				t.Errorf("rename %q to %q: %v, want %v", test.from, test.to, err, test.want)
			}
		}
	})
}

func TestCostOfRemoveAll(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx, sdk := t.Context(), c.mount(func(o *client.Options) { o.NamesBehind = false })
		makeTree(t, sdk, mkdir(t, sdk, proto.RootInode, "tree"), 10, 20)
		kept := open(t, sdk, "/tree/3/3", syscall.O_RDWR)
		write(t, kept, noise(1, small), 0)
		expect.NoError(t, kept.Sync(ctx))
		c.costs("RemoveAll", counts{"Lookup": 1, "RemoveTree": 1}, func() { expect.NoError(t, sdk.RemoveAll(ctx, "/tree")) })
		if _, err := sdk.Stat(ctx, "/tree/0/0"); proto.KindOf(err) != proto.NotFound {
			t.Errorf("the client still finds a file: %v", err)
		}
		time.Sleep(5 * time.Second) // the master frees what is not open
		got := make([]byte, small)
		if _, err := kept.ReadAt(got, 0); err != nil || !slices.Equal(got, noise(1, small)) {
			t.Errorf("an open file has lost its data: %v", err)
		}
	})
}
