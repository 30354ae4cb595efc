package sim

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/internal/warmup"
	"github.com/distrifs/distrifs/proto"
)

// cached is the file /f of 10000a, which a reader has in its disk cache.
type cached struct {
	*scene
	reader *cachingHost
	ino    proto.InodeID
}

const cachedSize = 10_000

func stageCached(t *testing.T, act func(c *cached)) {
	stage(t, func(s *scene) {
		c := &cached{scene: s, ino: s.closedFile(s.mount(), "f", cachedSize).Inode()}
		var err error
		c.reader, err = s.c.newCachingHost()
		s.must(err)
		defer func() { _ = c.reader.stop() }()
		c.wantCached("10000a")
		act(c)
	})
}

// read reads the file, and returns how much came from the disk cache.
func (c *cached) read(want string) (hits uint64) {
	c.Helper()
	before := c.reader.client.Stats().DiskCache.Hits
	c.must(c.reader.with(c.ino, unix.O_RDONLY, func(f *client.File) error { c.want(f, want); return nil }))
	time.Sleep(2 * time.Second) // for the store, the release, and the next request for an offer
	return c.reader.client.Stats().DiskCache.Hits - before
}

func (c *cached) wantHit(want string) {
	c.Helper()
	reads := c.reader.client.Stats().RemoteReads
	if hits := c.read(want); hits == 0 || c.reader.client.Stats().RemoteReads != reads {
		c.Errorf("%s did not come from the disk cache: %+v", want, c.reader.client.Stats().DiskCache)
	}
}

func (c *cached) wantCached(want string) {
	c.Helper()
	c.read(want)
	c.wantHit(want)
}

// overwriteAndDie leaves a synced write of which the master has no commit.
func (c *cached) overwriteAndDie(m *mount, b byte) {
	c.Helper()
	f := c.open(m, c.ino)
	c.write(f, b, 10, 0)
	c.must(f.SyncData(c.Context()))
	m.lose(c.c)
}

func (c *cached) change(m *mount, change func(f *client.File) error) {
	c.Helper()
	c.must(m.with(c.ino, unix.O_RDWR, change))
}

func overwrite(f *client.File) error { return second(f.WriteAt([]byte("bbbbbbbbbb"), 0)) }

func TestDiskCacheIsNeverStale(t *testing.T) {
	testsize.Long(t)
	const overwritten = "10b 9990a"
	for name, test := range map[string]struct {
		change func(c *cached)
		want   string
	}{
		"overwrite":      {func(c *cached) { c.change(c.mount(), overwrite) }, overwritten},
		"without leases": {func(c *cached) { c.change(c.unleased(), overwrite) }, overwritten},
		"writer dies":    {func(c *cached) { c.overwriteAndDie(c.mount(), 'b') }, overwritten},
		"writer dies after a failover": {func(c *cached) {
			c.crashMaster()
			c.overwriteAndDie(c.mount(), 'b')
		}, overwritten},
		"writer dies with the master": {func(c *cached) {
			c.overwriteAndDie(c.mount(), 'b')
			c.crashMaster()
		}, overwritten},
		"writer dies after a snapshot": {func(c *cached) {
			c.snapshot("s")
			c.overwriteAndDie(c.mount(), 'b')
		}, overwritten},
		"writer without leases dies uncommitted": {func(c *cached) {
			m := c.unleased()
			c.write(c.open(m, c.ino), 'b', 10, 0)
			time.Sleep(time.Second) // it is on the replicas
			m.lose(c.c)
			time.Sleep(away)
		}, overwritten},
		"cut and extended": {func(c *cached) {
			c.change(c.mount(), func(f *client.File) error {
				return errors.Join(f.Truncate(c.Context(), 10), f.Truncate(c.Context(), cachedSize))
			})
		}, "10a 9990."},
		"hole punched by a writer that dies": {func(c *cached) {
			m := c.mount()
			f := c.open(m, c.ino)
			c.must(errors.Join(f.PunchHole(c.Context(), 4096, 4096), f.SyncData(c.Context())))
			m.lose(c.c)
		}, "4096a 4096. 1808a"},
		"reflinked over": {func(c *cached) {
			m := c.mount()
			from := c.newFile(m, proto.RootInode, "from")
			c.write(from, 'r', chunkSize, 0)
			c.change(m, func(to *client.File) error {
				return errors.Join(second(from.CopyRange(c.Context(), to, 0, 0, chunkSize)), to.Truncate(c.Context(), cachedSize))
			})
		}, "10000r"},
		"slot of the inode reused": {func(c *cached) {
			m, old := c.mount(), c.ino
			c.must(m.client.Unlink(c.Context(), root, proto.RootInode, "f"))
			time.Sleep(2 * time.Minute)
			m = c.unleased() // which reserves no inodes
			for i := 0; c.ino == old || c.ino.Slot() != old.Slot(); i++ {
				if i == 2000 {
					c.Fatal("the slot is not used again")
				}
				f := c.newFile(m, proto.RootInode, fmt.Sprint("new", i))
				c.ino = f.Inode()
				if c.ino.Slot() == old.Slot() {
					c.write(f, 'n', cachedSize, 0)
				}
				c.must(f.Close())
			}
		}, "10000n"},
		"cache damaged": {func(c *cached) { c.must(c.reader.damage(rand.New(rand.NewPCG(1, 1)), cacheDir)) }, "10000a"},
	} {
		for _, mounted := range []bool{true, false} {
			t.Run(fmt.Sprint(name, "; reader mounted: ", mounted), func(t *testing.T) {
				stageCached(t, func(c *cached) {
					if !mounted {
						c.must(c.reader.stop())
					}
					if test.change(c); !mounted {
						c.must(c.reader.start())
					}
					c.read(test.want)
					c.wantCached(test.want)
				})
			})
		}
	}
}

func TestDiskCacheOutlastsRemountAndFailover(t *testing.T) {
	stageCached(t, func(c *cached) {
		c.must(c.reader.stop())
		c.crashMaster()
		c.must(c.reader.start())
		time.Sleep(time.Minute)
		c.wantHit("10000a")
		c.crashMaster()
		time.Sleep(time.Minute)
		c.wantHit("10000a")
	})
}

func TestDiskCacheFollowsOwnWrites(t *testing.T) {
	stageCached(t, func(c *cached) {
		f := c.open(c.reader.mount, c.ino)
		c.want(f, "10000a")
		c.write(f, 'b', 10, 0)
		c.want(f, "10b 9990a")
		c.must(f.Close())
		time.Sleep(time.Second)
		c.wantCached("10b 9990a") // under the exclusive lease

		c.overwriteAndDie(c.reader.mount, 'c')
		c.must(c.reader.start())
		c.read("10c 9990a") // while its chunk is being fenced
		c.wantCached("10c 9990a")
	})
}

func TestSnapshotsAreCachedApart(t *testing.T) {
	stageCached(t, func(c *cached) {
		for _, b := range []byte("bc") { // two snapshots with one name
			c.change(c.mount(), func(f *client.File) error { return second(f.WriteAt([]byte{b}, 0)) })
			c.snapshot("s")
			attr, err := c.reader.client.Stat(c.Context(), "/.snapshots/s/f")
			c.must(err)
			(&cached{c.scene, c.reader, attr.Inode}).wantCached(fmt.Sprintf("1%c 9999a", b))
			c.must(c.c.mounts[0].client.DeleteSnapshot(c.Context(), "/", "s"))
		}
	})
}

// The returning writer sends its data before it commits, and may die in between.
func TestReclaimedWriteOutdatesDiskCache(t *testing.T) {
	stageCached(t, func(c *cached) {
		writer, err := c.c.visitor("hard")
		c.must(err)
		defer writer.close()
		f := c.open(writer, c.ino)
		c.write(f, 'a', 10, 0)
		c.must(f.Sync(c.Context()))
		c.isolate(writer, true)
		c.write(f, 'b', 10, 0)
		time.Sleep(away)
		c.wantCached("10000a")
		c.isolate(writer, false)
		c.must(f.Close())
		time.Sleep(time.Second)
		c.wantCached("10b 9990a")
	})
}

// A write is still on its way when the writer and the master die, and arrives after the file is cached.
func TestLateWriteCannotOutdateDiskCache(t *testing.T) {
	testsize.Long(t)
	stageCached(t, func(c *cached) {
		writer, err := c.c.visitor("late")
		c.must(err)
		f := c.open(writer, c.ino)
		c.write(f, 'a', 10, 0)
		c.must(f.Sync(c.Context()))
		for _, server := range c.c.chunks {
			c.c.network.slowDown(link{writer.process.host, server.name}, 2*away)
		}
		c.part(writer, true)
		c.write(f, 'b', 10, 0)
		c.c.ghosts.Go(func() { _ = f.SyncData(c.Context()) })
		time.Sleep(100 * time.Millisecond)
		writer.lose(c.c)
		c.crashMaster()
		time.Sleep(away)
		c.wantCached("10000a")
		time.Sleep(2 * away)
		c.must(c.mount().with(c.ino, unix.O_RDONLY, func(f *client.File) error { c.want(f, "10000a"); return nil }))
		c.wantHit("10000a")
	})
}

// The replicas may or may not have kept the unsynced write.
func TestPowerLossOfAChainOutdatesDiskCache(t *testing.T) {
	stageCached(t, func(c *cached) {
		c.change(c.mount(), overwrite)
		time.Sleep(100 * time.Millisecond)
		c.must(c.reader.with(c.ino, unix.O_RDONLY, func(f *client.File) error { c.want(f, "10b 9990a"); return nil }))
		time.Sleep(100 * time.Millisecond)
		c.must(c.reader.stop())
		c.c.losePower(c.c.chunks, 100*time.Millisecond)
		time.Sleep(away)
		c.must(c.reader.start())
		kept, err := c.mount().readAll(c.ino)
		c.must(errors.Join(err, c.reader.expect(c.ino, kept)))
		if hits := c.reader.client.Stats().DiskCache.Hits; hits > 0 {
			c.Errorf("%d bytes came from the disk cache", hits)
		}
	})
}

// The client keeps the open for writing after its close.
func TestWarmUpOfAFileThatWasJustRewritten(t *testing.T) {
	stageCached(t, func(c *cached) {
		for range 2 {
			c.must(c.reader.with(c.ino, unix.O_RDWR, overwrite))
		}
		link := hooks.Mount(c.reader.client)
		link.WarmUp(c.Context(), nil, warmup.Request{})
		c.must(c.reader.with(c.ino, unix.O_RDONLY, func(f *client.File) error {
			reply := link.WarmUp(c.Context(), f, warmup.Request{Length: cachedSize, Load: true})
			if reply.Outcome != warmup.OK || reply.Cached != cachedSize {
				c.Errorf("%+v", reply)
			}
			return nil
		}))
		c.wantHit("10b 9990a")
	})
}

func TestWarmUpWaitsUntilADeadWriterIsFenced(t *testing.T) {
	stageCached(t, func(c *cached) {
		writer := c.mount()
		f := c.open(writer, c.ino)
		c.write(f, 'b', 10, 0)
		c.must(f.SyncData(c.Context()))
		writer.lose(c.c)
		c.crashMaster()
		for _, server := range c.c.chunks {
			c.c.network.slowDown(link{c.c.master.name, server.name}, 100*time.Millisecond)
		}
		c.must(c.reader.with(c.ino, unix.O_RDONLY, func(f *client.File) error {
			reply := hooks.Mount(c.reader.client).WarmUp(c.Context(), f, warmup.Request{Length: cachedSize, Load: true})
			if reply.Outcome != warmup.OK || reply.Cached != cachedSize {
				c.Errorf("%+v", reply)
			}
			return nil
		}))
		c.wantHit("10b 9990a")
	})
}

// After a restore the file has its old change counter and its new bytes.
func TestRestoreOutdatesDiskCache(t *testing.T) {
	stageCached(t, func(c *cached) {
		d := newDisaster(c.scene, 1)
		d.backUp(c.c.mounts[0])
		c.must(c.reader.stop())
		c.change(c.mount(), func(f *client.File) error { return errors.Join(overwrite(f), f.Sync(c.Context())) })
		for _, m := range c.c.mounts {
			m.lose(c.c)
		}
		d.restore()
		d.finishRestore(0)
		d.accept()
		c.must(c.reader.start())
		c.wantCached("10b 9990a")
	})
}

// A reader that has lost its lease silently still knows a chunk that a writer has since replaced.
func TestDiskCacheIsNotFilledFromAnOldLocation(t *testing.T) {
	testsize.Long(t)
	stageCached(t, func(c *cached) {
		const first = "10000a 1038576. " // a lookup brings the location of this chunk anyway
		writer := c.mount()
		f := c.open(writer, c.ino)
		c.write(f, 'b', 10, chunkSize)
		c.must(f.Sync(c.Context()))
		c.snapshot("s")
		if hits := c.read(first+"10b") + c.read(first+"10b"); hits > 0 {
			c.Fatal("a write-shared file was offered")
		}
		c.part(c.reader.mount, true)
		time.Sleep(away)
		c.write(f, 'c', 10, chunkSize)
		c.must(f.SyncData(c.Context()))
		writer.lose(c.c)
		c.part(c.reader.mount, false)
		time.Sleep(2 * away)
		c.must(second(c.reader.client.Stat(c.Context(), "/f")))
		c.wantCached(first + "10c")
	})
}

// A slow read may return bytes that were written after its lease was recalled. Those must not be
// stored under the old key, although only a master that goes back in time would offer that again.
func TestOvertakenReadIsNotStored(t *testing.T) {
	stageCached(t, func(c *cached) {
		c.change(c.mount(), overwrite)
		time.Sleep(time.Second)
		f, err := c.reader.client.OpenInode(c.Context(), root, c.ino, unix.O_RDONLY)
		c.must(err)
		for _, server := range c.c.chunks {
			c.c.network.slowDown(link{c.reader.name, server.name}, time.Second)
		}
		writes, done := c.reader.disk.Calls(disk.OpWrite), make(chan error)
		go func() { done <- second(f.ReadAt(make([]byte, 10), 0)) }()
		time.Sleep(100 * time.Millisecond)
		c.change(c.mount(), overwrite)
		c.must(errors.Join(<-done, f.Close()))
		if time.Sleep(time.Second); c.reader.disk.Calls(disk.OpWrite) != writes {
			c.Error("it was stored")
		}
	})
}

func TestBadCacheDiskCostsOnlyTime(t *testing.T) {
	testsize.Long(t)
	for name, fail := range map[string]func(*disk.Mem) (cure func()){
		"failing": func(m *disk.Mem) func() { return m.Inject(disk.Fault{}) },
		"full":    func(m *disk.Mem) func() { return m.Inject(disk.Fault{Op: disk.OpWrite, Err: syscall.ENOSPC}) },
		"hung": func(m *disk.Mem) func() {
			cured := make(chan struct{})
			m.SetHook(func(disk.Op, string) error { <-cured; return nil })
			return func() { close(cured) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			stageCached(t, func(c *cached) {
				cure := fail(c.reader.disk)
				c.read("10000a")
				c.change(c.mount(), overwrite)
				c.read("10b 9990a")
				c.must(errors.Join(c.reader.stop(), c.reader.start()))
				c.read("10b 9990a")
				cure()
				time.Sleep(time.Minute)
				c.wantCached("10b 9990a")
			})
		})
	}
}

// Small files are prefetched in batches, past the path of other reads.
func TestSecondPassOverATreeNeedsNoChunkserver(t *testing.T) {
	stageCached(t, func(c *cached) {
		const files = 60
		writer := c.mount()
		for i := range files {
			c.closedFile(writer, fmt.Sprintf("small%02d", i), 1000+i)
		}
		large := c.closedFile(writer, "large", 5*chunkSize+123).Inode()
		pass := func() client.Stats {
			page, err := c.reader.client.ReadDir(c.Context(), root, proto.RootInode, 0, client.AllAttrs)
			c.must(err)
			for _, e := range page.Entries {
				if e.Attr != nil && e.Attr.IsRegular() && e.Inode != large {
					c.must(c.reader.with(e.Inode, unix.O_RDONLY, func(f *client.File) error {
						c.want(f, fmt.Sprint(e.Attr.Size, "a"))
						return nil
					}))
				}
			}
			c.must(c.reader.with(large, unix.O_RDONLY, func(f *client.File) (err error) {
				const step = 100_003 // within no boundary
				for off := int64(0); off+step < 5*chunkSize && err == nil; off += step {
					p := make([]byte, step)
					if _, err = f.ReadAt(p, off); string(p[1:]) != string(p[:step-1]) || p[0] != 'a' {
						c.Errorf("wrong bytes at %d", off)
					}
				}
				return err
			}))
			time.Sleep(time.Second)
			return c.reader.client.Stats()
		}
		time.Sleep(time.Second)
		pass()
		c.must(errors.Join(c.reader.stop(), c.reader.start()))
		if stats := pass(); stats.RemoteReads > 0 || stats.DiskCache.Misses > 0 || stats.DiskCache.Hits < 5*chunkSize+files*1000 {
			c.Errorf("%d remote reads; %+v", stats.RemoteReads, stats.DiskCache)
		}
	})
}
