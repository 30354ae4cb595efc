package coherence

import (
	"context"
	"slices"

	"github.com/distrifs/distrifs/client"
)

// The callers of SETATTR and LINK hold the inode's lock, and apply the reply whatever came in between: it is
// certain. So it waits for the other changes of an open file's size, and later ones wait for it. Its own size
// may be outdated, and no program sees that. Unless it truncates, it therefore repeats the kernel's.

// reportCertain is report for such a reply.
func (f cachedFile) reportCertain(ctx *Request, attr *client.Attr) (cacheable bool) {
	ctx.certain = true
	f.poll(context.WithoutCancel(ctx), func() bool {
		busy := false
		f.afterShortReads(f.node, nil, func(n *nodeState) {
			if n.isOpen() && n.truncations == 0 {
				if busy = n.pages.growth != nil; busy {
					return
				}
				if attr.Size != n.likelySize && n.likelySize != unknownSize {
					attr.Size, ctx.oldSize = n.likelySize, true
				}
			}
			f.nodes.cancelReplies(n)
			ctx.began, n.certain = n.notifiedAt, &reply{thread: ctx.Thread, request: ctx.Number}
		})
		if busy {
			f.kernel.WillBlock(ctx.Number)
		}
		return !busy
	})
	cacheable = f.report(ctx, f.node, attr) && !ctx.oldSize
	f.nodes.with(f.node, func(n *nodeState) {
		n.ownerMoved, n.modeMoved = false, false
		if n.offsets = (appendOffsets{locking: n.offsets.locking}); attr.Size != n.maxSize {
			n.noteSize(attr.Size)
		}
	})
	return cacheable
}

// awaitCertain waits until the last such reply is applied. A hidden caller that is slow to unlock the inode
// may be asleep for a page, and has then set the size.
func (f cachedFile) awaitCertain(ctx context.Context) {
	var r *reply
	f.nodes.with(f.node, func(n *nodeState) { r = n.certain })
	if f.awaitReply(ctx, r); r == nil || f.threads.Visible(r.thread) {
		return
	}
	f.poll(ctx, func() (over bool) {
		over = true
		f.nodes.with(f.node, func(n *nodeState) {
			over = n.pages == nil || !slices.ContainsFunc(n.pages.users, func(u *user) bool {
				return u.request == r.request && !u.done.Load() && !u.slow.Load()
			})
		})
		return over
	})
}
