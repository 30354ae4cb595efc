package cost

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// stallSyncs keeps the chunkservers' syncs from ending until resume is called.
func (c *cluster) stallSyncs() (resume func()) {
	stalled := make(chan struct{})
	for _, mem := range c.disks {
		mem.SetHook(func(op disk.Op, _ string) error {
			if op == disk.OpSync || op == disk.OpSyncAll {
				<-stalled
			}
			return nil
		})
	}
	return func() { close(stalled) }
}

func TestReadsDoNotWaitForAnotherFilesRename(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx, a, b := t.Context(), c.owner(), c.mount()
		expect.NoError(t, b.MkdirAll(ctx, "/other/sub", 0o755))
		writeFile(t, b, "/other/large", noise(1, 2*chunkSize))
		expect.NoError(t, b.Sync(ctx))
		writeFile(t, a, "/d/new", noise(0, small))
		time.AfterFunc(time.Second, c.stallSyncs())
		expect.NoError(t, a.RenamePath(ctx, "/d/new", "/d/saved"))
		saved, err := a.Stat(ctx, "/d")
		expect.NoError(t, err)

		began := time.Now()
		f := open(t, a, "/other/large", os.O_RDONLY)
		wantBytes(t, f, noise(1, 2*chunkSize), 0)
		expect.NoError(t, f.Close())
		_, err = a.ListXattr(ctx, root, f.Inode())
		expect.NoError(t, err)
		top, err := a.ReadDir(ctx, root, a.Root(), 0, client.AllAttrs)
		expect.NoError(t, err)
		if took := time.Since(began); took >= time.Second {
			t.Errorf("the reads waited %v for the sync", took)
		}
		for _, e := range top.Entries {
			if e.Name == "d" && (e.Attr == nil || e.Attr.Change != saved.Change) {
				t.Errorf("the listing lacks the rename: %+v", e.Attr)
			}
		}
	})
}

// holdRename makes a rename that the master must hold back until resume is called.
func (c *cluster) holdRename(a *client.Client) (resume func()) {
	writeFile(c.t, a, "/d/new", noise(0, small))
	resume = c.stallSyncs()
	expect.NoError(c.t, a.RenamePath(c.t.Context(), "/d/new", "/d/saved"))
	return resume
}

func TestLocksAndStatFSDoNotWaitForAnotherFilesRename(t *testing.T) {
	for name, shared := range map[string]bool{"delegated": false, "at the master": true} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				ctx, a, b := t.Context(), c.owner(), c.mount()
				writeFile(t, b, "/lock", nil)
				if expect.NoError(t, b.Sync(ctx)); shared {
					defer open(t, b, "/lock", os.O_RDONLY).Close()
				}
				_, err := a.StatFS(ctx)
				expect.NoError(t, err)
				time.Sleep(time.Second)
				time.AfterFunc(time.Second, c.holdRename(a))

				began := time.Now()
				f := open(t, a, "/lock", os.O_RDWR)
				lock := client.Lock{Owner: 1, Mode: client.LockExclusive, End: client.LockEnd}
				_, _, err = f.TestLock(ctx, lock)
				expect.NoError(t, err)
				_, err = f.SetLock(ctx, lock, true)
				expect.NoError(t, err)
				if _, err = f.SetLock(ctx, client.Lock{Owner: 2, Mode: client.LockShared, End: client.LockEnd}, false); proto.KindOf(err) != proto.Conflict {
					t.Errorf("a second owner's lock: %v", err)
				}
				expect.NoError(t, f.Unlock(ctx, 1, false), f.Close())
				if _, err = a.StatFS(ctx); err != nil || time.Since(began) >= time.Second {
					t.Errorf("the calls waited %v for the sync: %v", time.Since(began), err)
				}
			})
		})
	}
}

func TestNextHolderOfALockSeesAHeldRename(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx, a, b := t.Context(), c.owner(), c.mount()
		writeFile(t, b, "/lock", nil)
		first, next := open(t, a, "/lock", os.O_RDONLY), open(t, b, "/lock", os.O_RDONLY)
		lock := client.Lock{Owner: 1, Flock: true, Mode: client.LockExclusive, End: client.LockEnd}
		_, err := first.SetLock(ctx, lock, false)
		expect.NoError(t, err)
		time.AfterFunc(time.Second, c.holdRename(a))
		c.take()
		expect.NoError(t, first.Unlock(ctx, 1, true))
		if sent := c.take()[operations]; sent != 1 {
			t.Errorf("the unlock has sent %d operations, want the rename", sent)
		}
		_, err = next.SetLock(ctx, lock, false)
		expect.NoError(t, err)
		wantBytes(t, open(t, b, "/d/saved", os.O_RDONLY), noise(0, small), 0)
	})
}

func TestStatFSShowsARemovalAfterAHeldRename(t *testing.T) {
	for name, remove := range map[string]func(context.Context, *client.Client) error{
		"unlink": func(ctx context.Context, a *client.Client) error { return a.Remove(ctx, "/d/f") },
		"rename": func(ctx context.Context, a *client.Client) error { return a.RenamePath(ctx, "/d/saved", "/d/f") },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				ctx, a := t.Context(), c.owner()
				writeFile(t, a, "/d/f", noise(0, chunkSize))
				before, err := a.StatFS(ctx)
				expect.NoError(t, err)
				time.AfterFunc(5*time.Second, c.holdRename(a))
				expect.NoError(t, remove(ctx, a))
				after, err := a.StatFS(ctx)
				if expect.NoError(t, err); after.FreeBytes < before.FreeBytes+chunkSize/2 {
					t.Errorf("%d bytes were free, and then %d", before.FreeBytes, after.FreeBytes)
				}
			})
		})
	}
}

func TestLookupAtTheMasterShowsQueuedChanges(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx, a := t.Context(), c.owner()
		writeFile(t, a, "/d/new", noise(0, small))
		expect.NoError(t, a.MkdirAll(ctx, "/d/sub", 0o755))
		sub, err := a.Stat(ctx, "/d/sub")
		expect.NoError(t, err)
		settle()
		expect.NoError(t, a.RenamePath(ctx, "/d/new", "/d/saved")) // the master holds it back
		want, err := a.Stat(ctx, "/d")
		expect.NoError(t, err)
		got, err := a.Lookup(ctx, root, sub.Inode, "..") // which is never cached
		if expect.NoError(t, err); got.Change != want.Change {
			t.Errorf("the change counter is %d, want %d", got.Change, want.Change)
		}
	})
}

func TestStatFSAfterARemovalWaitsForNoTimer(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx, a := t.Context(), c.owner()
		writeFile(t, a, "/d/f", noise(0, chunkSize))
		before, err := a.StatFS(ctx)
		expect.NoError(t, err)
		time.Sleep(time.Second)
		writeFile(t, a, "/d/empty", nil) // its close waits to be reported
		time.Sleep(time.Millisecond)
		expect.NoError(t, a.Remove(ctx, "/d/f"))
		began := time.Now()
		after, err := a.StatFS(ctx)
		expect.NoError(t, err)
		if took := time.Since(began); took > time.Millisecond || after.FreeBytes < before.FreeBytes+chunkSize/2 {
			t.Errorf("%d bytes were free, and %d after %v of simulated time", before.FreeBytes, after.FreeBytes, took)
		}
	})
}
