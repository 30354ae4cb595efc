package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// reservations are the ranges for which fallocate has succeeded, each in a file of its own.
type reservations struct {
	mu   sync.Mutex
	list []reservation
}

type reservation struct {
	ino    proto.InodeID
	off, n int64 // whole blocks
}

// reserveSpace calls fallocate while the round's other faults happen: on a new file, and beyond the
// end of one that the workers use, which must not notice.
func (r *round) reserveSpace(random *rand.Rand) (err error) {
	m, err := r.visitor("reserver")
	if err != nil {
		return err
	}
	defer m.close()
	f, err := r.createFile(m, 0)
	if err != nil {
		return err
	}
	ctx, keepSize, allocate := context.Background(), coin(random), oneOf(random, f.Allocate, f.ZeroRange)
	v := reservation{f.Inode(), oneOf[int64](random, 0, chunkSize-8*proto.BlockSize), (1 + random.Int64N(16)) * proto.BlockSize}
	shared := oneOf(random, dataFiles...)
	r.history.note("%s reserves %d bytes at %d of inode %v, and space in %s", m.process.host, v.n, v.off, v.ino, shared)
	if err := errors.Join(r.withSpace(func() error { return allocate(ctx, v.off, v.n, keepSize) }), f.Close()); err != nil {
		return err
	}
	r.reserved.mu.Lock()
	r.reserved.list = append(r.reserved.list, v)
	r.reserved.mu.Unlock()
	return m.with(r.load.inodes[shared], unix.O_RDWR, func(f *client.File) error {
		return r.withSpace(func() error { return f.Allocate(ctx, v.off, v.n, true) })
	})
}

// useReservations fills every chunkserver's disk, and then writes the reserved ranges. Nothing else
// may be writing.
func (c *cluster) useReservations(writer *mount) error {
	if len(c.reserved.list) == 0 {
		return nil
	}
	for _, m := range c.chunks {
		m.fillDisk()
		defer m.freeDisk()
	}
	for _, v := range c.reserved.list {
		err := writer.with(v.ino, unix.O_RDWR, func(f *client.File) error { return writeSynced(f, run{v.n, 1}, v.off) })
		if err == nil {
			err = writer.expect(v.ino, content{}.add(v.off, 0).add(v.n, 1))
		}
		if err != nil {
			return fmt.Errorf("%d bytes at %d of inode %v were reserved: %w", v.n, v.off, v.ino, err)
		}
	}
	return nil
}
