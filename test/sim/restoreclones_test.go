package sim

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// round is what a mirror or a schedule does to its volume: it takes a snapshot and deletes older ones.
func (d *disaster) round(m *mount) {
	d.Helper()
	if d.random.IntN(4) > 0 {
		d.takeSnapshot(m)
		d.deleteSnapshots(m, oneOf(d.random, 0, 1, 1, 2, 9))
	}
}

func (d *disaster) takeSnapshot(m *mount) {
	d.Helper()
	d.taken++
	d.snapshots = append(d.snapshots, fmt.Sprint("s", d.taken))
	d.must(second(m.client.CreateSnapshot(d.Context(), "/", fmt.Sprint("s", d.taken), nil)))
}

// deleteSnapshots deletes all but so many. Those of the backup are the last to go.
func (d *disaster) deleteSnapshots(m *mount, keep int) {
	d.Helper()
	for len(d.snapshots) > keep {
		i := max(0, slices.IndexFunc(d.snapshots[:len(d.snapshots)-1], func(name string) bool { return !slices.Contains(d.backedUp, name) }))
		d.must(m.client.DeleteSnapshot(d.Context(), "/", d.snapshots[i]))
		d.snapshots = slices.Delete(d.snapshots, i, i+1)
	}
	time.Sleep(time.Second)
}

// checkSnapshots expects the bytes of the backup in its snapshots. Only deleted ones may have lost any.
func (d *disaster) checkSnapshots(m *mount, named map[string]bool) {
	d.Helper()
	for _, name := range d.backedUp {
		for _, file := range d.files {
			path := "/.snapshots/" + name + "/" + file.name
			if !d.wantTrue(m, path, file.data, named) && slices.Contains(d.snapshots, name) {
				d.Errorf("%s is lost", path)
			}
		}
	}
}

func (d *disaster) readFile(m *mount, path string) []byte {
	d.Helper()
	attr, err := m.client.Stat(d.Context(), path)
	d.must(err)
	data := make([]byte, attr.Size)
	d.must(m.with(attr.Inode, unix.O_RDONLY, func(f *client.File) error {
		return second(io.ReadFull(io.NewSectionReader(f, 0, int64(len(data))), data))
	}))
	return data
}

// overwrite syncs 100 equal bytes.
func (d *disaster) overwrite(m *mount, ino proto.InodeID, b byte, off int64) {
	d.Helper()
	f := d.open(m, ino)
	d.write(f, b, 100, off)
	d.must(errors.Join(f.Sync(d.Context()), f.Close()))
}

// tagIn returns the tag in a chunk's file as chunkfile/tag.go specifies it, or nothing.
func (d *disaster) tagIn(on disk.FS, path string) string {
	tag := make([]byte, 24)
	if f, err := on.OpenFile(path, os.O_RDONLY, 0); err == nil {
		_, _ = f.ReadAt(tag, chunkSize+64)
		d.must(f.Close())
	}
	if bytes.Count(tag, []byte{0}) == len(tag) {
		return ""
	}
	return fmt.Sprintf("tag %x", tag)
}

// clonedFile is the file /f of one full chunk, with what it should hold.
type clonedFile struct {
	*disaster
	user *mount
	ino  proto.InodeID
	data []byte
	next byte
}

func newClonedFile(s *scene) *clonedFile {
	c := &clonedFile{disaster: newDisaster(s, max(*seedFlag, 1)), user: s.mount(), data: bytes.Repeat([]byte{'a'}, chunkSize), next: 'b'}
	f, err := c.user.client.CreateInode(s.Context(), root, proto.RootInode, "f", 0o666, unix.O_RDWR)
	s.must(err)
	s.write(f, 'a', chunkSize, 0)
	s.must(errors.Join(f.Sync(s.Context()), f.Close(), c.user.client.SyncDir(s.Context(), proto.RootInode)))
	c.ino = f.Inode()
	return c
}

// clone writes after a snapshot, and then keeps so many snapshots.
func (c *clonedFile) clone(keep int) {
	c.Helper()
	c.takeSnapshot(c.user)
	off := 100 * int(c.next)
	c.overwrite(c.user, c.ino, c.next, int64(off))
	copy(c.data[off:], bytes.Repeat([]byte{c.next}, 100))
	c.next++
	c.deleteSnapshots(c.user, keep)
}

// loseMaster restores the backup, accepts what has changed since, and returns the disk of the lost master.
func (c *clonedFile) loseMaster(absent int) *disk.Mem {
	c.Helper()
	time.Sleep(5 * time.Second) // for the deletion of freed chunks
	for _, m := range c.c.mounts {
		m.lose(c.c)
	}
	for _, m := range c.c.chunks[:absent] {
		m.kill()
	}
	lost := c.restore()
	time.Sleep(time.Second)
	if absent < len(c.c.chunks) {
		c.cutPower(c.c.chunks[absent:])
	}
	if c.finishRestore(absent); absent < len(c.c.chunks) {
		c.accept()
	}
	c.user = c.mount()
	return lost
}

// G1, G10: a restore finds the newest clone of a chunk, in whatever form that is stored by then.
func TestRestoreFindsClones(t *testing.T) {
	testsize.Long(t)
	plain, coded := proto.Policy{Replicas: 3}, proto.Policy{Data: 2, Parity: 2}
	for name, test := range map[string]struct {
		before, after proto.Policy
		level         proto.FeatureLevel // at the backup
		moved         bool               // the clone leaves all chunkservers that it was made on
	}{
		"moved replicas":       {before: proto.Policy{Replicas: 1, MinReplicas: 1}, moved: true},
		"encoded afterwards":   {before: plain, after: coded},
		"coded all along":      {before: coded, moved: true},
		"decoded afterwards":   {before: coded, after: plain},
		"level raised between": {before: plain, level: proto.OldestLevel},
	} {
		t.Run(name, func(t *testing.T) {
			stageAt(t, test.level, func(s *scene) {
				f := newClonedFile(s)
				convert := func(p proto.Policy) {
					f.convert(f.user, p)
					f.awaitCopies(p)
				}
				convert(test.before)
				f.backUp(f.user)
				if test.level != 0 {
					s.must(second(f.user.client.Operate(s.Context(), &pb.OperateRequest{FeatureLevel: uint32(proto.FeatureLevel17)})))
				}
				for range 3 {
					f.clone(0)
					f.awaitCopies(test.before)
				}
				if test.after != (proto.Policy{}) {
					convert(test.after)
				}
				if test.moved {
					f.moveAShard(f.user)
				}
				for range 2 { // the second restore finds what the first has renamed
					f.loseMaster(0)
					f.wantFile(f.ino, f.data)
					f.awaitCopies(test.before)
					f.wantFile(f.ino, f.data)
				}
			})
		})
	}
}

// The old master's directory knows a clone by the id that the first restore has changed.
func TestUndoneRestoreKeepsClonesAndSnapshots(t *testing.T) {
	stage(t, func(s *scene) {
		f := newClonedFile(s)
		f.backUp(f.user)
		f.clone(0)
		first := slices.Clone(f.data)
		f.clone(1)
		f.takeSnapshot(f.user)
		f.source = f.loseMaster(0)
		f.wantFile(f.ino, f.data)
		s.must(errors.Join(f.source.Rename("/master", "/source"), f.source.SyncDir("/")))
		f.loseMaster(0)
		for path, want := range map[string][]byte{"/f": f.data, "/.snapshots/s2/f": first, "/.snapshots/s3/f": f.data} {
			if !bytes.Equal(f.readFile(f.user, path), want) {
				t.Errorf("%s has changed", path)
			}
		}
	})
}

// A clone that a restore has passed over stays in quarantine, and must not come back with the next.
func TestRestoreIgnoresClonesFromBeforeTheBackup(t *testing.T) {
	stage(t, func(s *scene) {
		f := newClonedFile(s)
		f.backUp(f.user)
		f.clone(9)
		f.clone(9)
		f.loseMaster(0)
		file := s.open(f.user, f.ino)
		s.truncate(f.user, file, 0)
		s.must(file.Close())
		f.overwrite(f.user, f.ino, 'z', 0)
		f.backUp(f.user)
		f.loseMaster(0)
		s.want(s.open(f.user, f.ino), "100z")
	})
}

func TestRestoreAdoptsTheClonesOfLateChunkservers(t *testing.T) {
	stage(t, func(s *scene) {
		f := newClonedFile(s)
		f.backUp(f.user)
		f.clone(0)
		f.clone(1)
		f.loseMaster(chunkServers)
		for _, m := range s.c.chunks {
			m.start()
		}
		f.awaitHealed(chunkServers)
		f.accept()
		f.wantFile(f.ino, f.data)
		f.snapshots = nil
		f.clone(0)
		f.wantFile(f.ino, f.data)
	})
}
