package client

import (
	"context"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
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

// releaseClosed tells the master in the background, in batches, which files are
// not open any more, and what was read.
func (c *Client) releaseClosed() {
	lazy := time.NewTicker(accessDelay)
	defer lazy.Stop()
	for {
		select {
		case <-c.sessions.releases:
			_ = wait(c.background, releaseDelay) // more may come
		case <-lazy.C:
		case <-c.background.Done():
			return
		}
		for c.releaseBatch(c.background) {
		}
	}
}

// releaseLast tells the master what was read, before the session ends; not for long,
// if it is away.
func (c *Client) releaseLast() {
	ctx, cancel := context.WithTimeout(c.background, goodbyeWait)
	defer cancel()
	for len(c.accesses.batch(1)) > 0 && c.releaseBatch(ctx) {
	}
}

// releaseBatch sends one batch and tells whether to go on at once.
func (c *Client) releaseBatch(ctx context.Context) bool {
	if c.accesses.reporting.acquire(ctx, "release") != nil {
		return false
	}
	defer c.accesses.reporting.release()
	ticket := c.sessions.ticket()
	session, batch := c.sessions.releasable()
	accessed := c.accesses.batch(releaseBatch)
	if len(batch) == 0 && len(accessed) == 0 || ctx.Err() != nil {
		return false
	}
	began := c.leases.begin()
	_, _, err := change(ctx, c, Cred{}, "release", "", func(ctx context.Context, who *pb.Caller) (*pb.ReleaseReply, error) {
		request := &pb.ReleaseRequest{Caller: who, Closed: batch, Accessed: accessed}
		if who.Session != uint64(session) {
			request.Closed = nil // those opens have gone with their session
		}
		return c.master.Release(ctx, request)
	})
	if wire.Transient(err) {
		return true // whatever was counted: the next Hello sets it right
	}
	c.sessions.released(session, batch, ticket)
	c.leases.accessed(began, Atime(c.accesses.mode.Load()), accessed)
	c.accesses.reported(accessed)
	return len(batch) == releaseBatch || len(accessed) == releaseBatch // what came meanwhile is not alone for long
}
