package cost

import (
	"os"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// visit does what PHP does with a session file.
func visit(t *testing.T, c *client.Client, seed int) proto.InodeID {
	t.Helper()
	f := open(t, c, "/session", os.O_RDWR|os.O_CREATE)
	_, err := f.SetLock(t.Context(), client.Lock{Owner: 1, Flock: true, Mode: fstypes.LockExclusive, End: fstypes.LockEnd}, true)
	expect.NoError(t, err)
	write(t, f, noise(seed, small), 0)
	expect.NoError(t, f.Unlock(t.Context(), 1, true), f.Close())
	return f.Inode()
}

// keepSession leaves a client with a kept open.
func keepSession(t *testing.T, c *client.Client) proto.InodeID {
	visit(t, c, 0)
	ino := visit(t, c, 0)
	settle()
	return ino
}

func TestCostOfRewritingAFileAgain(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		a := c.mount()
		keepSession(t, a)
		limit := counts{operations: files, messages: 2 * files, writes: replicas * files, bytesWritten: replicas * files * small}
		c.costs("open, lock, rewrite and close", limit, func() {
			for i := range files {
				visit(t, a, i)
			}
		})
		for i := range files {
			time.Sleep(time.Second)
			visit(t, a, i)
		}
		if n := c.take()["Open"]; n > 0 {
			t.Errorf("a visit each second costs %d opens", n)
		}
		f := open(t, c.mount(), "/session", os.O_RDONLY)
		wantBytes(t, f, noise(files-1, small), 0)
		expect.NoError(t, f.Close())
	})
}

func TestKeptOpenEnds(t *testing.T) {
	for name, end := range map[string]func(t *testing.T, c *cluster, a *client.Client){
		"when it is idle": func(*testing.T, *cluster, *client.Client) { time.Sleep(11 * time.Second) },
		"before another client has the lease": func(t *testing.T, c *cluster, _ *client.Client) {
			_, err := c.mount().Stat(t.Context(), "/session")
			expect.NoError(t, err)
		},
		"with the file's name": func(t *testing.T, _ *cluster, a *client.Client) {
			expect.NoError(t, a.Remove(t.Context(), "/session"))
			time.Sleep(time.Second / 2)
		},
		"with a truncation": func(t *testing.T, _ *cluster, a *client.Client) {
			expect.NoError(t, open(t, a, "/session", os.O_WRONLY|os.O_TRUNC).Close(), open(t, a, "/session", os.O_WRONLY).Close())
			time.Sleep(time.Second / 2)
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				a := c.mount()
				ino := keepSession(t, a)
				if time.Sleep(time.Second); c.Opens(ino) != 1 {
					t.Fatalf("the master counts %d opens, want the kept one", c.Opens(ino))
				}
				if end(t, c, a); c.Opens(ino) != 0 {
					t.Errorf("the master still counts %d opens", c.Opens(ino))
				}
			})
		})
	}
}

// A kept open lasts for at least 5 s if nobody recalls it.
func TestKeptOpenDelaysNoBackgroundWork(t *testing.T) {
	for name, cause := range map[string]func(*testing.T, *client.Client){
		"a trim": func(t *testing.T, a *client.Client) {
			f := open(t, a, "/d/f", os.O_RDWR)
			expect.NoError(t, f.Truncate(t.Context(), 1), f.Close())
		},
		"an encoding": func(t *testing.T, a *client.Client) {
			_, err := a.SetPolicy(t.Context(), "/d/f", &proto.Policy{Data: 2, Parity: 1}, false)
			expect.NoError(t, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				a := c.owner()
				writeFile(t, a, "/d/f", noise(0, chunkSize))
				time.Sleep(time.Second)
				free := func() uint64 {
					_, free, err := c.disks[0].Usage("/disk")
					expect.NoError(t, err)
					return free
				}
				before := free()
				cause(t, a)
				for range 20 { // and as long as it is used
					expect.NoError(t, open(t, a, "/d/f", os.O_RDWR).Close())
					time.Sleep(time.Second)
				}
				if after := free(); after < before+chunkSize/4 {
					t.Errorf("%d bytes were free, and then %d", before, after)
				}
			})
		})
	}
}

func TestRealWriterIsRecalledOnce(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		a := c.owner()
		writeFile(t, a, "/d/f", noise(0, chunkSize))
		_, err := a.SetPolicy(t.Context(), "/d/f", &proto.Policy{Data: 2, Parity: 1}, false)
		expect.NoError(t, err)
		f := open(t, a, "/d/f", os.O_RDWR)
		c.take()
		for i := range 20 {
			write(t, f, noise(i, small), 0)
			time.Sleep(time.Second)
		}
		if n := c.take()[recalls]; n != 1 {
			t.Errorf("%d recalls, want 1", n)
		}
	})
}

// A restore and a mirror refuse to work on files that are open for writing.
func TestKeptOpenIsNamedAsNoWriter(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx, a, b := t.Context(), c.mount(), c.mount()
		_, err := b.CreateSnapshot(ctx, "/", "s", nil)
		expect.NoError(t, err)
		for name, writers := range map[string]func() (int, error){
			"a diff": func() (n int, err error) {
				for change, failed := range b.DiffSnapshots(ctx, "/", proto.LiveTree, "s") {
					if err = failed; change.Writer != "" {
						n++
					}
				}
				return n, err
			},
			"a mirror": func() (int, error) {
				names, err := hooks.Mirror(b, "/").Writers(ctx)
				return len(names), err
			},
		} {
			f := open(t, a, "/session", os.O_RDWR|os.O_CREATE)
			if n, err := writers(); n != 1 || err != nil {
				t.Errorf("%s finds %d writers of an open file: %v", name, n, err)
			}
			expect.NoError(t, f.Close())
			ino := keepSession(t, a)
			if time.Sleep(time.Second); c.Opens(ino) != 1 {
				t.Fatalf("the master counts %d opens, want the kept one", c.Opens(ino))
			}
			if n, err := writers(); n != 0 || err != nil {
				t.Errorf("%s finds %d writers of a closed file: %v", name, n, err)
			}
		}
	})
}

func TestKeptOpenGrantsNoPermission(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx, a, user := t.Context(), c.mount(), client.Cred{UID: 1001, GID: 1001}
		ino := keepSession(t, a)
		if _, err := a.OpenInode(ctx, user, ino, uint32(os.O_WRONLY)); proto.KindOf(err) != proto.Access {
			t.Errorf("a user opens root's file for writing: %v", err)
		}
		if _, err := a.SetAttr(ctx, user, ino, client.SetAttr{Size: new(uint64(0))}); proto.KindOf(err) != proto.Access {
			t.Errorf("a user truncates root's file: %v", err)
		}
		keepSession(t, a)
		expect.NoError(t, a.SetFlags(ctx, root, ino, proto.Immutable))
		if _, err := a.OpenInode(ctx, root, ino, uint32(os.O_WRONLY)); proto.KindOf(err) != proto.NotPermitted {
			t.Errorf("an immutable file is opened for writing: %v", err)
		}
	})
}

// A descriptor keeps its right to write, and its file, whatever happens after the open.
func TestReopenedFileOutlivesItsModeItsNameAndTheMaster(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx, user := t.Context(), client.Cred{UID: 1001, GID: 1001}
		a, b := c.mount(func(o *client.Options) { o.Cred = user }), c.mount()
		_, err := b.SetAttr(ctx, root, proto.RootInode, client.SetAttr{Mode: new(uint32(0o777))})
		expect.NoError(t, err)
		ino := keepSession(t, a)
		var f *client.File
		c.costs("the open", counts{}, func() { f = open(t, a, "/session", os.O_RDWR) })
		_, err = b.SetAttr(ctx, root, ino, client.SetAttr{Mode: new(uint32(0))})
		expect.NoError(t, err, b.Remove(ctx, "/session"))
		for i := range 2 {
			time.Sleep(time.Minute)
			write(t, f, noise(i, small), (i+1)*chunkSize)
			expect.NoError(t, f.Flush(ctx))
			c.restartMaster()
		}
		wantBytes(t, f, noise(0, small), chunkSize)
		expect.NoError(t, f.Close())
	})
}
