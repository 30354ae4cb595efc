package coherence

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/client"
)

// ReplyAttr precedes the reply to GETATTR or STATX, and returns its timeout. It may replace attr
// with newer attributes.
func (s *Tracker) ReplyAttr(ctx *Request, attr *client.Attr) time.Duration {
	s.preparePages(ctx, attr)
	s.removals.awaitRemovals(ctx, attr)
	withheld := s.withholdMtime(ctx, attr, !ctx.sizeOnly)
	if !s.report(ctx, s.NodeIn(ctx, attr.Inode), attr) || withheld {
		return 0
	}
	return s.leases.AttrTTL(attr)
}

// ReplySearchAttr precedes a reply with attributes that serve only one permission check.
func (s *Tracker) ReplySearchAttr(ctx *Request, attr *client.Attr) {
	s.report(ctx, s.NodeIn(ctx, attr.Inode), attr)
}

// ReplySetAttr is ReplyAttr for SETATTR.
func (s *Tracker) ReplySetAttr(ctx *Request, attr *client.Attr, truncated bool) time.Duration {
	node := s.NodeIn(ctx, attr.Inode)
	if ctx.locked = true; truncated { // the kernel cannot write pages back now
		s.file(node).shrinkTo(ctx, attr.Size)
		s.nodes.with(node, func(n *nodeState) {
			if n.pages != nil {
				n.pages.truncation = ctx.Number
			}
		})
	} else {
		_ = s.ApplyByProxy(ctx, attr) // this reply brings the permissions
		s.preparePages(ctx, attr)
		s.nodes.with(node, func(n *nodeState) {
			if n.pages != nil {
				n.pages.mtime.setKeepingPages(attr)
			}
		})
	}
	if !s.file(node).reportCertain(ctx, attr) {
		return 0
	}
	return s.leases.CacheTTL()
}

// ReplyTouch is ReplySetAttr for the helper's SETATTR, which readers wait for (turns.go), or which brings a
// withheld mtime (mtime.go). It returns false if the reply must be an error: the kernel would keep its pages,
// although not only this mount's WRITEs may have changed the file.
func (s *Tracker) ReplyTouch(ctx *Request, attr *client.Attr) (ttl time.Duration, ok bool) {
	node := s.Node(attr.Inode)
	s.nodes.with(node, func(n *nodeState) {
		ok = n.pages != nil && (n.pages.turns.taken || n.pages.mtime.sameLease(attr) && attr.Size == n.maxSize)
	})
	if ok {
		ttl = s.ReplySetAttr(ctx, attr, false)
		s.nodes.with(node, func(n *nodeState) {
			n.noSec, n.pages.turns.writing = false, false
			n.pages.turns.entitle(true)
		})
	}
	return ttl, ok
}

// Changed precedes the reply to a request that changed nodes with their locks held.
func (s *Tracker) Changed(ctx *Request, nodes ...uint64) {
	for _, node := range nodes {
		s.nodes.with(node, func(n *nodeState) {
			if n.dir != nil {
				n.dir.freeAt = s.nodes.clock.Add(1)
			}
		})
		s.cancelOlderAttrs(ctx, node)
	}
}

// cancelOlderAttrs follows a change of a node. The kernel then distrusts its attributes, but would
// trust them again after an older reply that another thread applies late (fuse_change_attributes).
// A notification cancels that reply. It costs another GETATTR, so it is sent only if such a reply
// may exist.
func (s *Tracker) cancelOlderAttrs(ctx *Request, node uint64) {
	if s.nodes.changedBy(ctx.Thread, node) {
		s.notify(node, -1, 0)
	}
}

// InvalidateLater invalidates a node's attributes and pages in the background.
func (s *Tracker) InvalidateLater(node uint64) { s.notifier.drop(node) }

// Forget subtracts from a node's lookup count.
func (s *Tracker) Forget(node, lookups uint64) {
	s.decoys.forget(node)
	if s.nodes.forget(node, lookups) {
		// Older kernels lose track of a notification when they evict the inode.
		go s.invalidateAttrs(context.Background(), node)
	}
}

// refresh makes the kernel ask for the attributes of a file that was just opened or locked, if it
// may know older ones. Without leases it may have applied two replies in the wrong order.
func (s *Tracker) refresh(h *Handle) {
	attr, current := h.file.Attr(), false
	s.nodes.with(h.node, func(n *nodeState) { current = n.lastChange == attr.Change })
	if s.leases.CacheTTL() > 0 || !current {
		s.notify(h.node, -1, 0)
	}
}
