package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/proto"
)

// fillLog fills every master's disk while a client creates files. Every file that it was allowed to
// create must be closed without an error, and be there when space is back.
func (r *round) fillLog(random *rand.Rand) error {
	m, err := r.visitor("creator")
	if err != nil {
		return err
	}
	defer m.close()
	files, err := r.newCreator(m)
	if err != nil {
		return err
	}
	lasts := time.Second + upTo(random, 10*time.Second)
	r.history.note("the master's disk is full, for %v", lasts)
	r.fillMasterDisk()
	r.after(lasts, r.freeMasterDisk)
	if err := r.exhaustLog(); err != nil {
		return err
	}
	if random.IntN(3) == 0 {
		r.history.note("a burst of changes uses up the log's reserve")
		if err := files.burst(); err != nil {
			return err
		}
	}
	for r.logFull.Load() {
		if err := files.create(); err != nil {
			return err
		}
		time.Sleep(upTo(random, 2*time.Second))
	}
	return files.verify(r.mounts[0])
}

func (c *cluster) fillMasterDisk() {
	c.logFull.Store(true)
	for _, m := range c.group.members() {
		m.fillDisk()
	}
}

// refusalDelay is how long after a disk has space again a refusal may still arrive.
const refusalDelay = time.Second + 3*clientSilence

// freeMasterDisk returns when no client may see ENOSPC any more.
func (c *cluster) freeMasterDisk() {
	c.history.note("the master's disk has space")
	for _, m := range c.group.all {
		m.freeDisk()
	}
	time.Sleep(refusalDelay)
	c.logFull.Store(false)
}

// exhaustLog uses up the space that the log allocated before the disk filled.
func (c *cluster) exhaustLog() error {
	if c.segmentBytes == 0 {
		return c.growLog(100 * 64 << 10)
	}
	return c.growLog(2*c.segmentBytes + 64<<10)
}

// growLog logs so many bytes, or until a full disk refuses them.
func (c *cluster) growLog(bytes int64) (err error) {
	value := make([]byte, min(bytes/4, 64<<10))
	for ; err == nil && bytes > 0; bytes -= int64(len(value)) {
		err = c.mounts[0].client.SetXattr(context.Background(), root, proto.RootInode, "user.filler", value, 0)
	}
	if c.refusedForSpace(err) {
		return nil
	}
	return err
}

func (c *cluster) refusedForSpace(err error) bool {
	return proto.KindOf(err) == proto.NoSpace && c.mayBeFull()
}

func (c *cluster) mayBeFull() bool { return c.logFull.Load() || c.mayRefuse.Load() > 0 }

// withSpace repeats a change while the master's full disk refuses it.
func (c *cluster) withSpace(change func() error) error {
	for {
		if err := change(); !c.refusedForSpace(err) {
			return err
		}
		time.Sleep(time.Second)
	}
}

// creator creates files in a directory of its own, so that its client uses metadata write-back.
type creator struct {
	cluster *cluster
	mount   *mount
	name    string // of dir, in the root
	dir     proto.InodeID
	closed  []string
	last    proto.InodeID
}

var createdContent = content{{100, 1}}

func (c *cluster) newCreator(m *mount) (*creator, error) {
	files := &creator{cluster: c, mount: m, name: c.uniqueName("dir")}
	err := c.withSpace(func() error { // another fault may have filled the disk already
		dir, err := m.client.Mkdir(context.Background(), root, proto.RootInode, files.name, 0o777)
		files.dir = dir.Inode
		return err
	})
	for i := 0; err == nil && i < 5; i++ { // the first creations go to the master
		err = files.create()
	}
	if err != nil {
		return nil, err
	}
	return files, m.client.Sync(context.Background())
}

func (c *creator) create() error {
	name := c.cluster.uniqueName("file")
	f, err := c.mount.client.CreateInode(context.Background(), root, c.dir, name, 0o666, unix.O_RDWR)
	if c.cluster.refusedForSpace(err) {
		return nil
	}
	if err != nil {
		return err
	}
	c.closed, c.last = append(c.closed, name), f.Inode()
	return errors.Join(writeRun(f, createdContent[0], 0), f.Close())
}

// burst makes more changes than the log's reserve holds before the client hears of the full disk.
func (c *creator) burst() (err error) {
	value := make([]byte, 4000)
	began := time.Now()
	for i := 0; err == nil && i < 850 && time.Since(began) == 0; i++ {
		err = c.mount.client.SetXattr(context.Background(), root, c.last, "user.x", value, 0)
	}
	if c.cluster.refusedForSpace(err) {
		return nil
	}
	return err
}

// verify reads all closed files through another client.
func (c *creator) verify(reader *mount) error {
	for _, name := range c.closed {
		attr, err := reader.client.Lookup(context.Background(), root, c.dir, name)
		if err == nil {
			err = reader.expect(attr.Inode, createdContent)
		}
		if err != nil {
			return fmt.Errorf("%s was closed: %w", name, err)
		}
	}
	return nil
}
