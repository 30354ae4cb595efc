package client

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/client/internal/retry"
)

// A program may write to a file for days and neither sync nor close it, as those do that keep a log.
// What the master does not know of is gone when this client dies: so it hears of it every
// few seconds. Others see the bytes at once in any case, by a recall.

const (
	commitOpenEvery = 2500 * time.Millisecond
	commitOpenAtOne = 16               // files at once
	commitOpenFor   = 30 * time.Second // then it is tried anew; half of IOTimeout, if that is less
)

// commitOpen commits what open files have had uncommitted for a while, as long as the client lives.
func (c *Client) commitOpen() {
	for retry.Sleep(c.background, commitOpenEvery) == nil {
		c.commitRound()
	}
}

// commitRound commits the files that had something uncommitted at the last look already. What
// fails for lack of servers is left to the next look: nobody waits for it.
func (c *Client) commitRound() {
	due := c.holdUncommitted()
	if len(due) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(c.background, min(commitOpenFor, c.opts.IOTimeout/2))
	defer cancel()
	var group errgroup.Group
	group.SetLimit(commitOpenAtOne)
	for _, i := range due {
		group.Go(func() error {
			defer c.giveBack(i)
			return i.writeOut(ctx, false)
		})
	}
	_ = group.Wait() // it ran out of time
}

// holdUncommitted holds those inodes.
func (c *Client) holdUncommitted() (due []*inode) {
	c.inodesMu.Lock()
	defer c.inodesMu.Unlock()
	for _, i := range c.inodes {
		i.mu.Lock()
		before := i.uncommitted
		if i.uncommitted = i.lost == nil && i.unfinished(false); before && i.uncommitted || i.refs == 0 {
			i.refs++
			due = append(due, i)
		}
		i.mu.Unlock()
	}
	return due
}
