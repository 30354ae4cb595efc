package coherence

import (
	"context"
	"slices"
	"time"

	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/internal/syncx"
)

// Writes, lseek and changes of attributes hold a file's inode lock throughout. So the lock shows when such
// a call is over, even one that has sent no request yet or that /proc hides.

// lockPatience is how long a free inode lock may take to show that it is free.
const lockPatience = 10 * time.Millisecond

// whenUnlocked returns a channel that closes once the lock has been free. An entry notification takes it
// before it finds that the inode is no directory (fuse_reverse_inval_entry), unless the kernel has weak expiry.
func (f cachedFile) whenUnlocked() <-chan struct{} {
	unlocked := make(chan struct{})
	go func() {
		f.kernel.ExpireEntry(f.node, "-")
		close(unlocked)
	}()
	return unlocked
}

// writesEnd reports whether the writes that have begun are known to be over after a short wait. The lock's
// holder may be waiting for the caller, or be the caller.
func (f cachedFile) writesEnd(ctx *Request) bool {
	f.kernel.WillBlock(ctx.Number)
	unlocked := f.whenUnlocked()
	over := func() bool { return syncx.IsClosed(unlocked) || f.seeking() }
	if !f.threads.Visible(ctx.Thread) {
		return waitFor(ctx, unlocked, lockPatience)
	}
	limited, cancel := context.WithTimeout(ctx, 5*lockPatience)
	defer cancel()
	return waitFor(ctx, unlocked, pollBackoff.Min) || f.poll(limited, over)
}

// seeking reports whether lseek holds the lock.
func (f cachedFile) seeking() bool {
	var threads []uint32
	f.nodes.with(f.node, func(n *nodeState) {
		for _, q := range n.pages.queries {
			threads = append(threads, q.Thread)
		}
	})
	return slices.ContainsFunc(threads, func(thread uint32) bool { return f.threads.InRead(thread, f.Inode(f.node).Slot()) == procfs.No })
}
