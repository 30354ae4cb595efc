package coherence

import (
	"cmp"
	"os"
	"slices"

	"github.com/distrifs/distrifs/client"
)

// The kernel pads a short READ with zeros, and readers see them wherever i_size says there is data.
//
// Growth. When attributes bring a new size, the calling thread raises i_size, then zeroes the last
// page beyond that size, then drops the pages, all while others read (fuse_change_attributes). They
// would see the old padding, or zeros over what a later size has added. So the mount does it in the
// safe order before it replies: it drops the pages and then raises i_size by a notification.
//
// Truncation. Only a reply can lower i_size, and any notification or other attributes cancel the
// replies in flight. So while a file has readers, its size and its pages are reported only under a
// lease, and a recall waits for those replies. A READ may still find the truncation first
// (shortread.go).

var kernelPage = os.Getpagesize()

// preparePages makes the page cache fit attributes that are about to be reported. It may replace
// them with newer ones.
func (s *Tracker) preparePages(ctx *Request, attr *client.Attr) { s.fitSize(ctx, attr, true) }

// fitSize is preparePages, also for a reply that carries no attributes.
func (s *Tracker) fitSize(ctx *Request, attr *client.Attr, reported bool) {
	node, needsLease := s.Node(attr.Inode), false
	s.nodes.with(node, func(n *nodeState) { needsLease = n.isOpen() && (n.pages.readers > 0 || attr.Size < n.maxSize) })
	if !needsLease || s.leases.CacheTTL() > 0 {
		s.fitPages(ctx, attr, reported)
		return
	}
	r, _ := s.nodes.beginPages(ctx, span{node: node}, phaseQueued, nil)
	ctx.finish = func() { s.nodes.endPages(r) }
	for s.leaseAttr(ctx, r, attr); s.fitPages(ctx, attr, reported); s.leaseAttr(ctx, r, attr) {
		ctx.leased = false
		s.nodes.setPhase(r, phaseQueued)
		s.awaitCutters(ctx, node)
	}
}

// leaseAttr replaces attributes with ones that a lease covers, if it can get one.
func (s *Tracker) leaseAttr(ctx *Request, r *pageRequest, attr *client.Attr) {
	if s.nodes.admit(ctx, r) != nil || attr.Nlink == 0 {
		return
	}
	if lease, _, _ := s.leases.LeasePages(ctx.Context, attr.Inode); lease != 0 {
		asked := s.nodes.clock.Load()
		if leased, err := s.leases.GetAttr(ctx.Context, attr.Inode); err == nil {
			*attr, ctx.leased, ctx.leasedAt = leased, true, asked
		}
	}
}

// growth is a size that fitPages is about to give the kernel.
type growth struct {
	size  uint64
	since uint64 // the clock when the size was known
	sent  bool
}

func (p *pageState) endGrowth(g *growth) {
	p.growths = slices.DeleteFunc(p.growths, func(other *growth) bool { return g == other })
}

// limitGrowth keeps the kernel's size from rising over the padding of a READ that knows better.
func (p *pageState) limitGrowth(r *pageRequest, end uint64) {
	for _, g := range p.growths {
		if r.admittedAt > g.since {
			g.size = min(g.size, end)
		}
	}
}

// fitPages drops pages without a lease, and grows the file to the size in attr. It does neither if
// the request has a lease and must yield to its recall.
func (s *Tracker) fitPages(ctx *Request, attr *client.Attr, reported bool) (yielded bool) {
	node := s.Node(attr.Inode)
	var p *pageState
	var g *growth
	var cached, appended, intact bool
	s.afterShortReads(node, nil, func(n *nodeState) {
		cached = n.inPageCache()
		intact = cached && n.grewByOwnWrites(attr)
		if intact && ctx.Thread != 0 && n.pages.lastAppend == (appendBy{ctx.Thread, attr.Size}) {
			n.size = max(n.size, attr.Size) // the thread has returned from that write
		}
		// The notifications cancel this reply too, and with it new permissions.
		grows := n.growsTo(ctx, attr) && (cached || n.isOpen() && attr.Size > n.written) && (!reported || n.access == accessOf(attr))
		appended = grows && cached && attr.Size > n.written // by another client
		if grows || cached && n.pages.dropped < n.pages.stale {
			p, g = n.pages, &growth{size: attr.Size, since: s.nodes.clock.Add(1)}
			p.growths = append(p.growths, g)
		}
	})
	if g == nil {
		return false
	}
	s.kernel.WillBlock(ctx.Number)
	s.awaitUnapplied(ctx, node)
	if appended {
		s.nodes.expectWriters(node)
	}
	yielded = cached && !intact && s.dropAfterCutters(ctx, node)
	extended := !yielded && s.extend(ctx, attr, g)
	if extended && appended && s.nodes.expectWriters(node) {
		yielded = s.dropAfterCutters(ctx, node)
	}
	s.nodes.with(node, func(n *nodeState) {
		p.endGrowth(g)
		if extended && !yielded && n.growsTo(ctx, attr) {
			n.size = max(n.size, g.size)
		}
	})
	return yielded
}

// appendBy is a successful WRITE that has extended a file.
type appendBy struct {
	thread uint32
	end    uint64
}

func (t *nodeTable) noteAppend(ctx *Request, w *write) {
	t.with(w.node, func(n *nodeState) {
		if w.end == n.written {
			n.pages.lastAppend = appendBy{ctx.Thread, w.end}
		}
	})
}

// grewByOwnWrites reports whether the size in attr comes from WRITEs that have ended. Each has updated or
// dropped its pages, so no padding hides data.
func (n *nodeState) grewByOwnWrites(attr *client.Attr) bool {
	p := n.pages
	return attr.Size == n.written && p.mtime.sameLease(attr) && p.dropped == p.stale && p.cut == nil &&
		!slices.ContainsFunc(p.requests, func(r *pageRequest) bool { return r.write != nil && r.end > n.size })
}

// dropAfterCutters drops the pages once no thread is about to zero them, unless it yields to a recall.
func (s *Tracker) dropAfterCutters(ctx *Request, node uint64) (yielded bool) {
	if _, yielded = s.awaitCuttersOrYield(ctx, node, ctx.leased); !yielded {
		s.dropAll(node)
	}
	return yielded
}

// extend raises the kernel's size after the pages were dropped, unless attr is outdated by now.
func (s *Tracker) extend(ctx *Request, attr *client.Attr, g *growth) bool {
	node := s.Node(attr.Inode)
	var size uint64
	var sent *notification
	s.afterShortReads(node, nil, func(n *nodeState) {
		if !n.growsTo(ctx, attr) || g.size <= n.size {
			return
		}
		size, sent, g.sent = g.size, s.nodes.beginNotification(n), true
		n.pages.grownFrom = cmp.Or(n.pages.grownFrom, n.size)
		n.mayReach(size)
	})
	if size == 0 {
		return false
	}
	s.kernel.ExtendInode(node, size)
	s.nodes.endNotification(sent, span{node: node})
	defer s.sizeRaised(node, size)
	s.notify(node, int64(size-1), 1) // the empty page that this left
	return true
}

// mayReach raises the bound on the kernel's size, also for the READs in progress.
func (n *nodeState) mayReach(size uint64) {
	n.noteSize(size)
	n.maxSize, n.likelySize = max(n.maxSize, size), max(n.likelySize, size)
	if n.pages != nil {
		for _, r := range n.pages.requests {
			r.expected = max(r.expected, size)
		}
	}
}

// growsTo tells whether attributes have a larger size than the kernel, and are still the latest.
func (n *nodeState) growsTo(ctx *Request, attr *client.Attr) bool {
	return attr.Size > n.size && attr.Change >= n.change && n.truncations == 0 && n.changedAt <= max(ctx.began, ctx.leasedAt)
}

// resize records the size in a reply. The kernel may ignore that without a sign, because it samples
// attr_version before it sends the request. So for an open file the bounds only widen.
func (n *nodeState) resize(ctx *Request, size uint64) {
	if size < n.maxSize && (n.inPageCache() || n.isOpen()) {
		n.unapplied = &reply{thread: ctx.Thread, request: ctx.Number}
	}
	if n.likelySize = size; size <= max(n.size, n.written) || !n.isOpen() || n.truncations > 0 {
		n.size, n.written = size, 0
	}
	if !ctx.leased || n.pages.readers == 0 || size > n.maxSize {
		n.maxSize = size
	}
}

// wrote precedes the reply to a WRITE, which extends the kernel's size and cancels short counts.
func (s *Tracker) wrote(ctx *Request, w span, own *pageRequest) {
	s.afterShortReads(w.node, own, func(n *nodeState) {
		if own == nil || !own.write.back { // which holds no lock
			n.noteWritten(w)
		}
		n.maxSize, n.likelySize, n.written = max(n.maxSize, w.end), max(n.likelySize, w.end), max(n.written, w.end)
		s.nodes.cancelReplies(n)
		if n.pages.readers > 0 {
			n.pages.lastWrite = &reply{thread: ctx.Thread, request: ctx.Number}
		}
		if c := n.pendingCut(); c != nil && !c.hidden && w.end >= c.size {
			c.passed = true
		}
	})
}

// Copied precedes the reply to a COPY_FILE_RANGE that has written up to end. Before Linux 5.16 that
// reply neither raises the kernel's size nor cancels older attributes, and no flag says so. The mount
// therefore does both itself.
func (s *Tracker) Copied(ctx *Request, h *Handle, end uint64) {
	attr := h.file.Attr()
	attr.Size = end
	s.fitPages(&Request{Context: ctx.Context, Number: ctx.Number, began: s.nodes.clock.Load()}, &attr, false)
	s.notify(h.node, -1, 0)
	s.Extended(ctx, h.node, end)
}

// Extended precedes the reply to a request other than WRITE that may extend a file to end. The kernel
// may zero the page at its old size, which it must then read again.
func (s *Tracker) Extended(ctx *Request, node, end uint64) {
	s.nodes.revealMtime(node)
	cached := false
	s.nodes.with(node, func(n *nodeState) { cached = s.nodes.pagesOf(node).used && end > n.size })
	if s.wrote(ctx, span{node, end, end}, nil); cached {
		s.dropLater(node)
	}
}

// truncating tells whether this mount is truncating a file. Until the reply, the kernel accepts no
// other size and writes no page back.
func (t *nodeTable) truncating(id uint64) (is bool) {
	t.with(id, func(n *nodeState) { is = n.truncations > 0 })
	return is
}

// BeginTruncate is called for a request that sets the size, and end before its reply. It keeps
// preparePages from restoring the size that the truncation takes away.
func (s *Tracker) BeginTruncate(ctx *Request, id, size uint64) (end func()) {
	t := &s.nodes
	t.with(id, func(n *nodeState) { n.truncations, n.emptying = n.truncations+1, size == 0 })
	s.AwaitDeferred(ctx, id)
	s.awaitNotifications(ctx, id) // an extension must not take effect afterwards
	return func() {
		t.with(id, func(n *nodeState) {
			n.truncations--
			if n.pages != nil && n.pages.used {
				n.unapplied = &reply{thread: ctx.Thread, request: ctx.Number}
			}
			t.cancelReplies(n)
			n.size, n.written, n.changedAt = min(n.size, size), 0, n.notifiedAt
			n.maxSize, n.likelySize = min(n.maxSize, size), min(n.likelySize, size)
		})
	}
}
