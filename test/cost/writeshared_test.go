package cost

import (
	"fmt"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/internal/expect"
	"github.com/distrifs/distrifs/test/memcluster"
)

// changeMemory is how long a client remembers that another one changed a file that it had open.
const changeMemory = 10 * time.Second

func openShared(t *testing.T, c *client.Client, name string, flags int, want bool) *client.File {
	t.Helper()
	f := open(t, c, name, flags)
	if f.WriteShared() != want {
		t.Errorf("open %s with flags %#o: WriteShared is %v", name, flags, !want)
	}
	return f
}

func wantShared(t *testing.T, c *client.Client, name string, flags int, want bool) {
	t.Helper()
	expect.NoError(t, openShared(t, c, name, flags, want).Close())
}

// withWriter runs a test for each way in which client a can come to write /d/f.
func withWriter(t *testing.T, test func(t *testing.T, c *cluster, a, b *client.Client, w *client.File)) {
	for _, how := range []string{"local create", "remote create", "open", "no leases"} {
		t.Run(how, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				b, a := c.mount(), c.mount(func(o *client.Options) {
					o.NamesBehind, o.NoLeases = how == "local create", how == "no leases"
				})
				mkdir(t, a, proto.RootInode, "d")
				writeSmallFiles(t, a, "/d", 3) // fills the pool of reserved inodes
				if how == "open" {
					writeFile(t, a, "/d/f", nil)
				}
				settle()
				c.take()
				w := openShared(t, a, "/d/f", os.O_RDWR|os.O_CREATE, false)
				if spent := c.take(); (spent["Create"]+spent["Open"] == 0) != (how == "local create") {
					t.Fatalf("the open cost %v", spent)
				}
				write(t, w, noise(0, small), 0)
				test(t, c, a, b, w)
			})
		})
	}
}

func TestWriteSharedWhileAnotherClientWrites(t *testing.T) {
	withWriter(t, func(t *testing.T, c *cluster, a, b *client.Client, w *client.File) {
		wantShared(t, b, "/d/f", os.O_RDONLY, true)
		wantShared(t, b, "/d/f", os.O_RDONLY, true) // under the lease
		wantShared(t, b, "/d/f", os.O_WRONLY, true)
		dir, err := b.Stat(t.Context(), "/d")
		expect.NoError(t, err)
		f, err := b.CreateInode(t.Context(), root, dir.Inode, "f", 0o644, uint32(os.O_RDONLY))
		expect.NoError(t, err)
		if expect.NoError(t, f.Close()); !f.WriteShared() {
			t.Error("a create that finds the file is not write-shared")
		}

		expect.NoError(t, w.Close())
		synctest.Wait() // no time passes, so the Release has not been sent
		wantShared(t, b, "/d/f", os.O_RDONLY, false)
		c.costs("an open after the writer has closed", counts{}, func() { wantShared(t, b, "/d/f", os.O_RDONLY, false) })
	})
}

func TestWriteSharedAfterAListing(t *testing.T) {
	withWriter(t, func(t *testing.T, c *cluster, a, b *client.Client, w *client.File) {
		_, err := c.mount().Stat(t.Context(), "/d/f") // so that the listing can lease the file
		expect.NoError(t, err)
		_, err = b.List(t.Context(), "/d")
		expect.NoError(t, err)
		c.costs("an open of a listed file", counts{"Open": 1}, func() { wantShared(t, b, "/d/f", os.O_RDONLY, true) })
		wantShared(t, b, "/d/0", os.O_RDONLY, false)
	})
}

func TestWriteSharedSurvivesARestart(t *testing.T) {
	withWriter(t, func(t *testing.T, c *cluster, a, b *client.Client, w *client.File) {
		wantShared(t, b, "/d/f", os.O_RDONLY, true)
		c.restartMaster()
		wantShared(t, b, "/d/f", os.O_RDONLY, true)
	})
}

func TestNotWriteSharedAfterTheWriterHasClosed(t *testing.T) {
	for _, flags := range []int{os.O_RDONLY, os.O_RDWR} {
		withWriter(t, func(t *testing.T, c *cluster, a, b *client.Client, w *client.File) {
			expect.NoError(t, w.Close())
			synctest.Wait()
			wantShared(t, b, "/d/f", flags, false)
			settle()
			wantShared(t, b, "/d/f", flags, false)
		})
	}
}

func TestWriteSharedEndsWithTheLastWritableDescriptor(t *testing.T) {
	withWriter(t, func(t *testing.T, c *cluster, a, b *client.Client, w *client.File) {
		open(t, a, "/d/f", os.O_RDONLY) // keeps the Release from being sent
		second := open(t, a, "/d/f", os.O_WRONLY)
		expect.NoError(t, w.Close())
		if w.Close() == nil {
			t.Error("a second Close succeeded")
		}
		settle()
		wantShared(t, b, "/d/f", os.O_RDONLY, true)
		expect.NoError(t, second.Close())
		settle()
		wantShared(t, b, "/d/f", os.O_RDONLY, false)
		wantShared(t, b, "/d/f", os.O_WRONLY, true) // a still reads
	})
}

func TestWriteSharedEndsWithTheWritersSession(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		b := c.mount()
		a, err := client.Dial(t.Context(), memcluster.MasterAddress, c.options())
		expect.NoError(t, err)
		open(t, a, "/f", os.O_RDWR|os.O_CREATE)
		wantShared(t, b, "/f", os.O_RDONLY, true)
		expect.NoError(t, a.Close())
		wantShared(t, b, "/f", os.O_RDWR, false)
	})
}

func TestOneClientIsNeverWriteShared(t *testing.T) {
	withWriter(t, func(t *testing.T, c *cluster, a, _ *client.Client, w *client.File) {
		check := func() {
			t.Helper()
			for _, flags := range []int{os.O_RDONLY, os.O_RDWR, os.O_WRONLY | os.O_TRUNC} {
				wantShared(t, a, "/d/f", flags, false)
			}
			write(t, w, noise(1, small), 0)
		}
		check()
		for _, name := range []string{"/d/f", "/"} { // the master recalls the client's own leases
			_, err := a.SetPolicy(t.Context(), name, &proto.Policy{Replicas: 2, MinReplicas: 1}, false)
			expect.NoError(t, err)
			check()
		}
		c.restartMaster()
		check()
	})
}

func TestReadersAreNotWriteShared(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		mounts := append(c.mounts(3), c.mount(func(o *client.Options) { o.NoLeases = true }))
		for _, size := range []int{small, 2 * chunkSize} { // opened under a lease, and at the master
			name := fmt.Sprint("/", size)
			writeFile(t, mounts[0], name, noise(0, size))
			for range 2 {
				for _, m := range mounts {
					wantBytes(t, openShared(t, m, name, os.O_RDONLY, false), noise(0, small), 0)
				}
				c.restartMaster()
			}
			wantShared(t, c.mount(), name, os.O_WRONLY, true)
		}
	})
}

func TestWriteSharedAfterAChangeWhileOpen(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		a, b := c.mount(), c.mount()
		for _, name := range []string{"/open", "/closed"} {
			writeFile(t, a, name, noise(0, small))
			if f := openShared(t, b, name, os.O_RDONLY, false); name == "/closed" {
				expect.NoError(t, f.Close())
			}
			writeFile(t, a, name, noise(1, small))
		}
		time.Sleep(changeMemory - time.Second)
		wantShared(t, b, "/open", os.O_RDONLY, true)
		wantShared(t, b, "/closed", os.O_RDONLY, false)
		time.Sleep(time.Second)
		wantShared(t, b, "/open", os.O_RDONLY, false)
	})
}

// The reaper recalls the lease on an orphan, which no other client has changed.
func TestOwnOrphanIsNotWriteShared(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		a := c.mount()
		writeFile(t, a, "/f", noise(0, small))
		settle()
		held := open(t, a, "/f", os.O_RDONLY)
		expect.NoError(t, a.Remove(t.Context(), "/f"))
		for range 10 {
			time.Sleep(changeMemory / 2)
			f, err := a.OpenInode(t.Context(), root, held.Inode(), uint32(os.O_RDONLY))
			expect.NoError(t, err)
			if expect.NoError(t, f.Close()); f.WriteShared() {
				t.Fatal("the orphan is write-shared")
			}
		}
	})
}
