package sim

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

// loseMounts ends the scene's mounts, which would be witnesses against a master that went back.
func (s *scene) loseMounts() {
	for _, m := range s.c.mounts {
		m.lose(s.c)
	}
}

// copyAllDisks returns a function that reboots all servers from their disks as they are now.
func (s *scene) copyAllDisks() (rollBack func()) {
	time.Sleep(time.Minute) // for the chunkservers' background sync
	machines := append([]*machine{s.c.master}, s.c.chunks...)
	var copies []*disk.Mem
	for _, m := range machines {
		copies = append(copies, m.copyDisk(1))
	}
	return func() {
		s.loseMounts()
		for _, m := range machines {
			m.kill()
		}
		for i, m := range machines {
			m.restoreDisk(copies[i])
			m.start()
		}
		time.Sleep(away)
	}
}

// The same steps follow the copy and the rollback, so the same keys are offered for other bytes.
func TestRollbackOfAllServersOutdatesDiskCache(t *testing.T) {
	patterns := []struct{ before, after int }{{0, 0}, {1, 0}, {0, 2}, {2, 2}}[:testsize.Seeds(t, 1, 4)]
	for name, change := range map[string]func(c *cached, b byte){
		"overwrite": func(c *cached, b byte) {
			f := c.open(c.mount(), c.ino)
			c.write(f, b, 10, 0)
			c.must(errors.Join(f.Sync(c.Context()), f.Close()))
		},
		"writer dies": func(c *cached, b byte) { c.overwriteAndDie(c.mount(), b) },
		"new file": func(c *cached, b byte) {
			f := c.newFile(c.unleased(), proto.RootInode, "new")
			c.write(f, 'a', cachedSize, 0)
			c.write(f, b, 10, 0)
			c.ino = f.Inode()
			c.must(errors.Join(f.Sync(c.Context()), f.Close()))
		},
	} {
		for _, restarts := range patterns {
			t.Run(fmt.Sprintf("%s; restarts %+v", name, restarts), func(t *testing.T) {
				stageCached(t, func(c *cached) {
					untouched := &cached{c.scene, c.reader, c.closedFile(c.mount(), "g", cachedSize).Inode()}
					untouched.wantCached("10000a")
					c.must(c.reader.stop())
					c.loseMounts()
					rollBack := c.copyAllDisks()
					history := func(b byte, restarts int) {
						for range restarts {
							c.crashMaster()
						}
						change(c, b)
						time.Sleep(away)
						for range restarts {
							c.crashMaster()
						}
						c.must(c.reader.start())
						c.read(fmt.Sprintf("10%c 9990a", b))
						c.wantCached(fmt.Sprintf("10%c 9990a", b))
					}
					history('b', restarts.before)
					c.must(c.reader.stop())
					rollBack()
					history('c', restarts.after)
					untouched.wantHit("10000a")
				})
			})
		}
	}
}

// The log has announced the write when the disks are copied, so the rollback alone brings the key back.
func TestRollbackDuringAWriteOutdatesDiskCache(t *testing.T) {
	stageCached(t, func(c *cached) {
		c.must(c.reader.stop())
		writer := c.mount()
		f := c.open(writer, c.ino)
		c.write(f, 'a', 10, 0)
		c.must(f.Sync(c.Context()))
		rollBack := c.copyAllDisks()
		c.write(f, 'b', 10, 0)
		c.must(f.SyncData(c.Context()))
		writer.lose(c.c)
		time.Sleep(away)
		c.must(c.reader.start())
		c.wantCached("10b 9990a")
		c.must(c.reader.stop())
		rollBack()
		c.must(c.reader.start())
		c.read("10000a")
		c.wantCached("10000a")
	})
}

// A reader would keep the lost size, because it ignores attributes with a lower change counter.
func TestRollbackRefusesOnlyReadersOfLostChanges(t *testing.T) {
	for name, options := range map[string]func(*process, client.Options) client.Options{
		"leases": func(_ *process, opts client.Options) client.Options { return opts }, "no leases": withoutLeases,
	} {
		t.Run(name, func(t *testing.T) {
			stage(t, func(s *scene) {
				ino := s.closedFile(s.mount(), "f", 100).Inode()
				var files [2]*client.File
				for i := range files {
					m, err := s.c.dialWith(s.c.uniqueName("reader"), options)
					s.must(err)
					defer m.lose(s.c)
					files[i], err = m.client.OpenInode(s.Context(), root, ino, unix.O_RDONLY)
					s.must(err)
					s.want(files[i], "100a")
				}
				witness, idle := files[0], files[1]
				rollBack := s.copyAllDisks()
				f := s.open(s.mount(), ino)
				s.write(f, 'b', 100, 100)
				s.must(errors.Join(f.Sync(s.Context()), f.Close()))
				time.Sleep(2 * time.Second) // attributes without a lease expire
				s.want(witness, "100a 100b")
				rollBack()
				if n, err := witness.ReadAt(make([]byte, 200), 0); n > 0 || err == nil {
					t.Errorf("read %d bytes of the lost size: %v", n, err)
				}
				s.want(idle, "100a")
				s.want(s.open(s.mount(), ino), "100a")
			})
		})
	}
}
