package sim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// Helpers for the small files that episodes write and check outside the history.

// createFile creates a file in the root directory and makes its name durable.
func (c *cluster) createFile(m *mount, flags uint32) (f *client.File, err error) {
	ctx, name := context.Background(), c.uniqueName("file")
	err = c.withSpace(func() error {
		f, err = m.client.CreateInode(ctx, root, proto.RootInode, name, 0o666, unix.O_RDWR|flags)
		return err
	})
	if err != nil {
		return nil, err
	}
	return f, m.client.SyncDir(ctx, proto.RootInode)
}

func writeRun(f *client.File, r run, off int64) error {
	_, err := f.WriteAtContext(context.Background(), pattern(r.number, appended, int(r.n)), off)
	return err
}

func writeSynced(f *client.File, r run, off int64) error {
	if err := writeRun(f, r, off); err != nil {
		return err
	}
	return f.Sync(context.Background())
}

// with opens a file for the duration of use.
func (m *mount) with(ino proto.InodeID, flags uint32, use func(*client.File) error) error {
	f, err := m.client.OpenInode(context.Background(), root, ino, flags)
	if err != nil {
		return err
	}
	return errors.Join(use(f), f.Close())
}

func (m *mount) readAll(ino proto.InodeID) (all content, err error) {
	buffer := buffers.Get().(*[3 * chunkSize]byte)
	defer buffers.Put(buffer)
	err = m.with(ino, unix.O_RDONLY, func(f *client.File) error {
		n, err := f.ReadAtContext(context.Background(), buffer[:], 0)
		if all = decode(buffer[:n], appended); errors.Is(err, io.EOF) {
			return nil
		}
		return err
	})
	return all, err
}

func (m *mount) expect(ino proto.InodeID, want content) error {
	got, err := m.readAll(ino)
	if err == nil && !slices.Equal(got, want) {
		return fmt.Errorf("%s reads [%v], want [%v]", m.process.host, got, want)
	}
	return err
}
