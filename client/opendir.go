package client

import (
	"context"
	"maps"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/proto"
)

// OpenDir has a directory stay until CloseDir, whoever removes it: as with a file that is opened for reading, the
// master is not asked where a lease will have it hear (openhere.go).
func (c *Client) OpenDir(ctx context.Context, ino proto.InodeID) error {
	c.inodesMu.Lock()
	c.dirs[ino]++
	c.inodesMu.Unlock()
	if _, ok := c.openDelegated(ino, (*Attr).IsDir); ok {
		return nil
	}
	began := c.cache.Begin()
	reply, err := c.sendOpen(ctx, Cred{}, ino, unix.O_RDONLY)
	if err != nil {
		c.CloseDir(ino)
		return err
	}
	c.learned(began, reply.Grants, reply.Attr)
	return nil
}

// CloseDir ends an OpenDir.
func (c *Client) CloseDir(ino proto.InodeID) {
	c.inodesMu.Lock()
	defer c.inodesMu.Unlock()
	if c.dirs[ino]--; c.dirs[ino] == 0 {
		delete(c.dirs, ino)
		c.sessions.Closed(ino)
	}
}

func (c *Client) isOpenDir(ino proto.InodeID) bool {
	c.inodesMu.RLock()
	defer c.inodesMu.RUnlock()
	return c.dirs[ino] > 0
}

// reopenDirs is reopen for directories. One that is gone says so when it is used.
func (c *Client) reopenDirs() {
	c.inodesMu.RLock()
	open := slices.Collect(maps.Keys(c.dirs))
	c.inodesMu.RUnlock()
	for _, ino := range open {
		if c.OpenDir(c.background, ino) == nil {
			c.CloseDir(ino)
		}
	}
}
