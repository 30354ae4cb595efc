package coherence

import (
	"context"
	"slices"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/internal/syncx"
)

// Writes, lseek and changes of attributes hold a file's inode lock throughout. So the lock shows when such
// a call is over, even one that has sent no request yet or that /proc hides.

// lockPatience is how long a free inode lock may take to show that it is free.
const lockPatience = 10 * time.Millisecond

// whenUnlocked returns a channel that closes once the lock has been free. An entry notification takes it
// before it finds that the inode is no directory (fuse_reverse_inval_entry). With weak expiry it takes a helper,
// which is slower and needs a writable mount, so most callers then use other evidence. If the helper fails, the
// lock counts as held for as long as any thread is awaited.
func (f cachedFile) whenUnlocked() <-chan struct{} {
	unlocked := make(chan struct{})
	go func() {
		defer close(unlocked)
		if !f.weakExpiry {
			f.kernel.ExpireEntry(f.node, "-")
		} else if f.sizes.AwaitLock(f.Inode(f.node)) != nil {
			time.Sleep(maxReplyWait)
		}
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
	return slices.ContainsFunc(threads, func(thread uint32) bool { // InRead cannot say No of a program in the lowest 4 GiB
		return f.threads.InRead(thread, f.Inode(f.node).Slot()) == procfs.No || f.threads.InLockingCall(thread) == procfs.Yes
	})
}

// locksFile reports whether the caller of a request holds the lock of its node. So does that of most WRITEs.
func locksFile(opcode uint32) bool {
	const setAttr, fsync, setXattr, removeXattr, fallocate = 4, 20, 21, 24, 43
	return opcode == setAttr || opcode == fsync || opcode == setXattr || opcode == removeXattr || opcode == fallocate
}

// HoldsLock is called for a request whose caller has a file's lock, so the earlier holders have returned.
// whenUnlocked would show that only after this request, which may be waiting for them.
func (s *Tracker) HoldsLock(ctx *Request, node uint64) {
	if s.followed.Load() == 0 {
		return
	}
	s.nodes.with(node, func(n *nodeState) {
		if n.pages == nil {
			return
		}
		for _, u := range n.pages.users {
			if u.locked && u.request < ctx.Number && !s.threads.Visible(u.thread) {
				u.done.Store(true)
			}
		}
	})
}

// confirmWrites finds out that the writes have raised the size, which spares a hidden caller's reply from being
// cancelled. That is worth a wait if it brings new permissions.
func (f cachedFile) confirmWrites(ctx *Request, attr *client.Attr) {
	if !f.hidden(ctx) {
		return
	}
	var written uint64
	f.nodes.with(f.node, func(n *nodeState) {
		if n.isOpen() && n.written > n.size && (ctx.locked || n.access != accessOf(attr) && !f.weakExpiry) {
			written = n.written
		}
	})
	if written > 0 && !ctx.locked {
		f.kernel.WillBlock(ctx.Number)
	}
	if written > 0 && (ctx.locked || waitFor(ctx, f.whenUnlocked(), retryPatience)) {
		f.nodes.with(f.node, func(n *nodeState) { n.size = max(n.size, min(written, n.written)) })
	}
}

// mayBlockCutter reports whether a request has waited in vain for a cutter whom only the lock shows. Its own
// caller may hold that lock, as for the permission check of setxattr.
func (f cachedFile) mayBlockCutter(ctx *Request) bool {
	over := func() (over bool) {
		over = true
		f.nodes.with(f.node, func(n *nodeState) {
			over = n.pages == nil || !slices.ContainsFunc(n.pages.users, func(u *user) bool {
				return u.cuts && u.locked && !u.done.Load() && !f.threads.Visible(u.thread)
			})
		})
		return over
	}
	return f.followed.Load() > 0 && !ctx.locked && !ctx.sizeOnly && !f.pollBriefly(ctx, over)
}
