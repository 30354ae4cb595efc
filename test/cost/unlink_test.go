package cost

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func inodeAt(t *testing.T, c *client.Client, name string) proto.InodeID {
	t.Helper()
	attr, err := c.Stat(t.Context(), name)
	expect.NoError(t, err)
	return attr.Inode
}

func TestRemovingOwnFilesRecallsNothing(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx, a := t.Context(), c.mount()
		expect.NoError(t, a.MkdirAll(ctx, "/top/d", 0o755))
		writeSmallFiles(t, a, "/top/d", files)
		time.Sleep(5 * time.Second)
		before, inodes := a.Stats().Recalls, []proto.InodeID{inodeAt(t, a, "/top/d")}
		for i := range files {
			name := fmt.Sprint("/top/d/", i)
			writeFile(t, a, "/top/d/new", noise(i, small))
			inodes = append(inodes, inodeAt(t, a, name), inodeAt(t, a, "/top/d/new"))
			expect.NoError(t, a.RenamePath(ctx, "/top/d/new", name), a.Remove(ctx, name))
		}
		expect.NoError(t, a.Remove(ctx, "/top/d"))
		time.Sleep(5 * time.Second)
		if n := a.Stats().Recalls - before; n != 0 {
			t.Errorf("%d leases were recalled", n)
		}
		for _, ino := range inodes {
			if _, err := a.GetAttr(ctx, ino); proto.KindOf(err) != proto.Stale {
				t.Fatalf("inode %v is not freed: %v", ino, err)
			}
		}
	})
}

// The master has not heard of this open, so the lease must go on protecting the file.
func TestOwnFileThatIsOpenOutlivesItsName(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx, a := t.Context(), c.mount()
		expect.NoError(t, a.MkdirAll(ctx, "/d", 0o755))
		writeSmallFiles(t, a, "/d", 3)
		time.Sleep(5 * time.Second)
		removed, replaced := open(t, a, "/d/0", os.O_RDONLY), open(t, a, "/d/1", os.O_RDONLY)
		expect.NoError(t, a.Remove(ctx, "/d/0"), a.RenamePath(ctx, "/d/2", "/d/1"))
		time.Sleep(time.Minute)
		for i, f := range []*client.File{removed, replaced} {
			_, err := a.GetAttr(ctx, f.Inode())
			wantBytes(t, f, noise(i, small), 0)
			expect.NoError(t, err, f.Close())
		}
	})
}

func TestFileFromTheTrashGetsANewLease(t *testing.T) {
	for _, pause := range []time.Duration{0, time.Second / 2, 5 * time.Second} {
		run(t, func(t *testing.T, c *cluster) {
			ctx, a := t.Context(), c.mount()
			_, err := a.SetTrash(ctx, "/", time.Hour, 0)
			expect.NoError(t, err, a.MkdirAll(ctx, "/d", 0o755))
			writeSmallFiles(t, a, "/d", 2)
			expect.NoError(t, a.Sync(ctx), a.Remove(ctx, "/d/1"))
			time.Sleep(pause)
			_, err = a.RestoreTrash(ctx, "/d/1", client.RestoreOptions{})
			expect.NoError(t, err)
			f := open(t, a, "/d/1", os.O_RDONLY)
			wantBytes(t, f, noise(1, small), 0)
			writeFile(t, a, "/d/1", noise(2, small))
			expect.NoError(t, a.Remove(ctx, "/d/1"))
			time.Sleep(time.Minute)
			wantBytes(t, f, noise(2, small), 0)
			expect.NoError(t, f.Close())
		})
	}
}
