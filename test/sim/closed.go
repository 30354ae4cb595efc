package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/proto"
)

// closedFiles are files that were closed without a sync of their own, and then made durable by
// Client.Sync or Client.Close.
type closedFiles map[proto.InodeID]content

// syncClosedFiles writes such files through a new client, which has gone when it returns.
func (c *cluster) syncClosedFiles(random *rand.Rand) (closedFiles, error) {
	m, err := c.visitor("closer")
	if err != nil {
		return nil, err
	}
	files := closedFiles{}
	for range 1 + random.IntN(3) {
		f, err := c.createFile(m, 0)
		if err == nil {
			r := run{1 + random.Int64N(20_000), 1}
			files[f.Inode()] = content{r}
			err = errors.Join(writeRun(f, r, 0), c.closeSomehow(m, f, random))
		}
		if err != nil {
			return nil, errors.Join(err, m.close())
		}
	}
	if coin(random) {
		c.history.note("%s closes, after closing %d files", m.process.host, len(files))
		return files, m.close()
	}
	c.history.note("%s syncs, after closing %d files", m.process.host, len(files))
	defer m.lose(c) // so that its Close cannot make up for Sync
	return files, m.client.Sync(context.Background())
}

// closeSomehow closes a file as a mount does, with or without async-close.
func (c *cluster) closeSomehow(m *mount, f *client.File, random *rand.Rand) error {
	if coin(random) {
		return f.Close()
	}
	return c.closeAsync(m, f)
}

func (c *cluster) closeAsync(m *mount, f *client.File) error {
	if !hooks.Mount(m.client).StartFlush(f) {
		return f.Close()
	}
	c.ghosts.Go(func() { f.Close() }) // the kernel's RELEASE
	return nil
}

func (files closedFiles) verify(reader *mount) error {
	for ino, want := range files {
		if err := reader.expect(ino, want); err != nil {
			return fmt.Errorf("inode %v was closed before its client synced: %w", ino, err)
		}
	}
	return nil
}
