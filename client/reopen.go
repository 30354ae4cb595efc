package client

import (
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
)

// reopen opens all files in a new session, so that the master keeps them when they are unlinked.
func (c *Client) reopen() {
	for _, i := range c.holdOpen() {
		_, err := c.sendOpen(c.background, Cred{}, i.id, unix.O_RDWR)
		switch proto.KindOf(err) {
		case proto.Stale, proto.NotFound:
			i.mu.Lock()
			i.lost = &proto.Error{Kind: proto.Stale, Op: "reopen", Subject: wire.InodeName(i.id), Detail: "it was removed while the session was gone", Err: err}
			i.mu.Unlock()
		}
		c.giveBack(i)
	}
	c.reopenDirs()
}

// holdOpen holds every inode that a File is open of.
func (c *Client) holdOpen() []*inode {
	return c.hold(func(i *inode) bool { return len(i.files) > 0 })
}

// hold holds inodes; wanted is asked with their mu held.
func (c *Client) hold(wanted func(*inode) bool) (held []*inode) {
	c.inodesMu.Lock()
	defer c.inodesMu.Unlock()
	for _, i := range c.inodes {
		i.mu.Lock()
		if wanted(i) {
			i.refs++
			held = append(held, i)
		}
		i.mu.Unlock()
	}
	return held
}
