package client

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/client/internal/atime"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	releaseDelay = 20 * time.Millisecond // so that closes in quick succession share one Release
	maxDelays    = 12                    // of those, while only access times gather
	releaseWait  = 2 * time.Second       // that StatFS waits for it
	keptTime     = 5 * time.Second       // an idle kept open lasts between one and two of these
	atimeDelay   = 30 * time.Second      // after which reads of files that are still open are reported
)

// SetAtime selects which reads update access times from now on.
func (c *Client) SetAtime(mode Atime) { c.atimes.SetMode(mode) }

// SetDirAtime selects whether listing a directory counts as a read for SetAtime. It does by default.
func (c *Client) SetDirAtime(on bool) { c.atimes.SkipDirs(!on) }

// releaseLoop reports closed files, access times and unused reserved inodes to the master, in batches.
func (c *Client) releaseLoop() {
	ticker := time.NewTicker(atimeDelay)
	defer ticker.Stop()
	kept := time.NewTicker(keptTime)
	defer kept.Stop()
	for {
		var done chan struct{}
		select {
		case <-c.sessions.ReleaseDue():
			done = c.gatherReleases()
		case done = <-c.releaseNow:
		case <-kept.C:
			c.sessions.ExpireKept()
			continue
		case <-ticker.C:
			c.cache.ShrinkPool()
		case <-c.background.Done():
			return
		}
		if done == nil {
			done = c.yieldToWriteBack()
		}
		for c.release(c.background) {
		}
		if done != nil {
			close(done)
		}
	}
}

// gatherReleases waits for more closes. Each report of access times costs a log sync and nobody waits
// for it, so those gather for longer while a program goes on reading files. It returns at once with a
// request from releaseNow.
func (c *Client) gatherReleases() (done chan struct{}) {
	for range maxDelays {
		if done = pauseReleases(c, releaseDelay); done != nil || c.sessions.AnyClosed() {
			break
		}
		select {
		case <-c.sessions.ReleaseDue():
		default:
			return nil
		}
	}
	return done
}

// pauseReleases sleeps, unless a request comes from releaseNow.
func pauseReleases(c *Client, d time.Duration) (done chan struct{}) {
	select {
	case done = <-c.releaseNow:
	case <-time.After(d):
	case <-c.background.Done():
	}
	return done
}

// awaitReleases waits until the master knows which files have been closed, unless that takes long.
// It frees an unlinked file only then.
func (c *Client) awaitReleases(ctx context.Context) {
	if !c.sessions.AnyClosed() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, releaseWait)
	defer cancel()
	c.releaseAll(ctx)
}

// releaseAll waits for a round of releaseLoop, or the end of ctx.
func (c *Client) releaseAll(ctx context.Context) {
	done := make(chan struct{})
	select {
	case c.releaseNow <- done:
	case <-ctx.Done():
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// yieldToWriteBack waits briefly for the write-back queue to empty, because an RPC would force its
// syncs early. It returns at once with a request from releaseNow.
func (c *Client) yieldToWriteBack() (done chan struct{}) {
	const poll = releaseDelay / 3
	for range 3 * maxDelays {
		if _, empty := c.queue.Sequence(); empty {
			break
		}
		if done = pauseReleases(c, poll); done != nil {
			break
		}
	}
	return done
}

// reportLastReads sends the remaining access times before the session ends, unless that takes long.
func (c *Client) reportLastReads() {
	ctx, cancel := context.WithTimeout(c.background, session.GoodbyeWait)
	defer cancel()
	for c.atimes.AnyUnreported() && c.release(ctx) {
	}
}

// release sends one batch, and reports whether another should follow at once.
func (c *Client) release(ctx context.Context) (more bool) {
	c.atimes.Report(ctx, session.ReleaseBatch, func(reads []*pb.Access) bool {
		began := c.cache.Begin()
		released, err := c.sessions.Release(ctx, reads)
		more = err != nil || released == session.ReleaseBatch || len(reads) == session.ReleaseBatch
		if err != nil || released+len(reads) == 0 {
			return false
		}
		c.cache.Accessed(began, reads, func(attr *Attr, at time.Time) { atime.Apply(c.atimes.Mode(), attr, at) })
		return true
	})
	return more
}
