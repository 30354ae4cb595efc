package coherence

import (
	"context"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/proto"
)

// A cancelled reply still shows its attributes to stat(2), but the kernel keeps its own. Where it needs the
// new ones, a helper process looks the file up first, as the caller's proxy:
//
//   - The growth of an open file cancels the reply, and a permission check would use the old mode.
//   - Any drop of pages cancels a smaller size, and SEEK_END would return the old one.
//   - Nobody can wait for a thread that /proc hides. So its reply is cancelled if it may change the size,
//     unless it holds the inode lock, which shows when it has finished.

const maxLookUps = 16 // other callers' notifications cancel them too

var errOldMode = proto.E(proto.Stale, "stat", "", "the kernel cannot be given the file's new size and permissions")

// hidden reports whether nothing but the inode lock shows when a request's caller has returned.
func (s *Tracker) hidden(ctx *Request) bool {
	return ctx.Returned == nil && !s.threads.Visible(ctx.Thread)
}

// ApplyByProxy precedes ReplyAttr. It fails if the kernel would keep its old permissions.
func (s *Tracker) ApplyByProxy(ctx *Request, attr *client.Attr) error {
	node, hidden := s.Node(attr.Inode), s.hidden(ctx) && (!ctx.locked || s.weakExpiry)
	seeks := ctx.sizeOnly && s.file(node).seeksShrunk(ctx, attr.Size)
	var atRisk, lacksMode, lacksSize bool
	var seen uint64 // the kernel's size after a lookup
	check := func(n *nodeState) {
		resizes := n.mayResize(attr) && n.truncations == 0
		raised := n.isOpen() && attr.Size > n.size // by fitPages
		atRisk = atRisk || resizes && (hidden || raised || seeks)
		lacksMode = atRisk && !ctx.sizeOnly && !ctx.locked && n.access != accessOf(attr) && n.accessAt < attr.Change
		lacksSize = resizes && atRisk && n.change <= attr.Change &&
			(attr.Size < n.likelySize || max(attr.Size, n.written) < seen || hidden && !raised && (n.doubted != 0 || !n.isOpen()))
	}
	if s.nodes.with(node, check); !lacksMode && !lacksSize {
		return nil
	}
	s.kernel.WillBlock(ctx.Number)
	for attempt := 0; attempt < maxLookUps && (lacksMode || lacksSize); attempt++ {
		var err error
		if seen, err = s.sizes.LookUp(ctx, attr.Inode, false); err != nil {
			break
		}
		s.nodes.with(node, func(n *nodeState) {
			if seen == n.likelySize {
				n.doubted = 0
			}
			check(n)
		})
	}
	if lacksMode {
		return errOldMode
	}
	return nil
}

// seeksShrunk reports whether a caller may be in lseek while the kernel's size is too large. A read would find
// the end by its READ.
func (f cachedFile) seeksShrunk(ctx *Request, size uint64) (shrunk bool) {
	f.nodes.with(f.node, func(n *nodeState) { shrunk = size < n.likelySize })
	return shrunk && (ctx.locked || f.threads.InRead(ctx.Thread, f.Inode(f.node).Slot()) != procfs.Yes)
}

// putModeFirst leaves the kernel its size if a new one would cancel the permissions in a lookup's reply. No
// program sees that reply, because it is then not cacheable. nodeTable.mu is held.
func (f cachedFile) putModeFirst(ctx *Request, n *nodeState, attr *client.Attr) {
	if !ctx.lookup || n.access == accessOf(attr) || !n.mayResize(attr) {
		return
	}
	known := !n.isNewSize(n.maxSize) && n.doubted == 0
	if f.hidden(ctx) && known || n.isOpen() && attr.Size > n.maxSize {
		attr.Size, ctx.oldSize = n.maxSize, true
	}
}

// restrainHidden precedes a reply with attributes. If its caller may cut the file, the channel closes when
// that is over.
func (f cachedFile) restrainHidden(ctx *Request, attr *client.Attr) <-chan struct{} {
	resizes := false
	f.nodes.with(f.node, func(n *nodeState) { resizes = f.nodes.mayCut(ctx, n, attr) && n.truncations == 0 })
	if resizes && ctx.locked && !(f.weakExpiry && ctx.sizeOnly) {
		return f.whenUnlocked()
	}
	if resizes {
		f.notify(f.node, -1, 0)
	}
	return nil
}

// follow ends the wait for a cutter whose return a channel shows. It may be asleep for a page that waits for
// the waiter, but nothing shows that, so a slow one is taken to be.
func (u *user) follow(returned <-chan struct{}) {
	if !waitFor(context.Background(), returned, retryPatience) {
		u.slow.Store(true)
		waitFor(context.Background(), returned, maxReplyWait)
	}
	u.done.Store(true)
}
