package coherence

import (
	"cmp"
	"context"
	"errors"
	"os"
	"slices"
	"sync/atomic"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/syncx"
)

// Growth. A reply that brings a larger size makes the calling thread cut the file and drop its pages,
// while others read (cuts.go). So the mount clears the tails and raises the size by a notification before
// it replies.
//
// Truncation. Only a reply can lower i_size, and any notification or other attributes cancel the
// replies in flight. So while a file has readers, its size and its pages are reported only under a
// lease, and a recall waits for those replies. A READ may still find the truncation first
// (shortread.go).

var kernelPage = os.Getpagesize()

var errYield = errors.New("a recall waits for this request")

// preparePages makes the page cache fit attributes that are about to be reported. It may replace
// them with newer ones. If it fails or gives up, report keeps the new size from the kernel.
func (s *Tracker) preparePages(ctx *Request, attr *client.Attr) {
	if !s.file(s.Node(attr.Inode)).mayBlockCutter(ctx) {
		ctx.SizeError = s.fitSize(ctx, attr)
	}
}

// fitSize is preparePages, also for a reply that carries no attributes.
func (s *Tracker) fitSize(ctx *Request, attr *client.Attr) error {
	node, needsLease, shrinks := s.Node(attr.Inode), false, false
	s.file(node).confirmWrites(ctx, attr)
	s.file(node).decideTurns(attr.Size)
	s.poll(ctx, func() (ready bool) { // see clearForWrite
		ready = true
		s.nodes.with(node, func(n *nodeState) {
			shrinks = n.isOpen() && attr.Size < n.maxSize
			// A growth that outlasted its lease could follow a truncation, and reveal what a write-back has zeroed.
			needsLease = shrinks || n.isOpen() && (n.pages.readers > 0 || n.pages.mappable > 0 && attr.Size > n.size && (n.pages.read || attr.Size > n.written))
			ready = n.pages == nil || n.pages.extending == 0
		})
		if !ready {
			s.kernel.WillBlock(ctx.Number)
		}
		return ready
	})
	if shrinks { // a READ would have to fail while a write waits for its page
		s.kernel.WillBlock(ctx.Number)
		s.awaitLastWrite(ctx, node)
		s.file(node).awaitCertain(ctx)
	}
	if !needsLease || s.leases.CacheTTL() > 0 {
		return s.fitPages(ctx, attr)
	}
	r, _ := s.nodes.beginPages(ctx, span{node: node}, phaseQueued, nil)
	ctx.needsLease, ctx.finish = true, func() { s.nodes.endPages(r) }
	for {
		s.leaseAttr(ctx, r, attr)
		if err := s.fitPages(ctx, attr); err != errYield {
			return err
		}
		ctx.leased = false
		s.nodes.setPhase(r, phaseQueued)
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
	size      uint64
	since     uint64 // the clock when the size was known
	sent      bool
	quiet     bool // no read(2) may be in progress
	forgotten bool // the node's lookups have reached 0 meanwhile
}

// beginGrowth needs t.mu. A file has one growth at a time.
func (t *nodeTable) beginGrowth(p *pageState, size uint64) *growth {
	p.growth = &growth{size: size, since: t.clock.Add(1)}
	return p.growth
}

// endGrowth needs t.mu.
func (t *nodeTable) endGrowth(id uint64, n *nodeState) {
	forgotten := n.pages.growth.forgotten
	if n.pages.growth = nil; forgotten && n.lookups == 0 {
		t.free(id, n)
	}
}

// fitPages drops pages without a lease, and grows the file to the size in attr. A request that a recall waits for
// yields to it if a user sleeps for a page. That may be another mount's, and wait for the same recall.
func (s *Tracker) fitPages(ctx *Request, attr *client.Attr) (err error) {
	node := s.Node(attr.Inode)
	var p *pageState
	var g *growth
	var from uint64 // the least size that the kernel has
	var drops, writes, spoils, quiet, busy bool
	begin := func(n *nodeState) {
		s.file(node).putModeFirst(ctx, n, attr)
		cached := n.inPageCache()
		if p = n.pages; !cached && !n.isOpen() {
			return
		}
		if busy = p.growth != nil; busy {
			return
		}
		_, hasTail := p.tailBelow(attr.Size)
		drops = cached && (hasTail || !n.grewByOwnWrites(attr))
		if cached && !drops && ctx.Thread != 0 && p.lastAppend == (appendBy{ctx.Thread, attr.Size}) {
			n.size = max(n.size, attr.Size) // the thread has returned from that write
		}
		from = n.size
		grows := n.growsTo(ctx, attr) && (cached || attr.Size > n.written)
		writes = grows && cached && attr.Size > n.written && n.mayWriteUnannounced() && !ctx.locked
		spoils = writes || grows && s.mayZero(p) && n.mayEndInPage() // the first READ may come meanwhile
		// If the size may be too large, a READ of the empty page that raise leaves would have to fail.
		quiet = spoils || grows && n.maxSize > attr.Size
		if grows || hasTail || cached && p.dropped < p.stale {
			g = s.nodes.beginGrowth(p, attr.Size)
			g.quiet = quiet
		}
		if !spoils {
			p.growthGap = span{}
		} else if p.growthGap.end == 0 {
			p.growthGap = span{node, n.likelySize, attr.Size}
		} else { // since a growth has yielded, the size may have risen over the gap, or fallen below it
			p.growthGap = span{node, min(p.growthGap.start, n.likelySize), attr.Size}
		}
	}
	onPage := func(bool) error {
		if ctx.needsLease && s.nodes.isRevoked(node) {
			return errYield
		}
		return nil
	}
	for s.afterShortReads(node, nil, begin); busy; s.afterShortReads(node, nil, begin) {
		busy = false // the node may be gone by the next round
		s.kernel.WillBlock(ctx.Number)
		if err := cmp.Or(onPage(false), syncx.Sleep(ctx, pollBackoff.Min)); err != nil {
			return err
		}
	}
	if g == nil {
		return nil
	}
	defer s.nodes.with(node, func(n *nodeState) {
		if s.nodes.endGrowth(node, n); err != errYield {
			p.growthGap = span{}
		}
	})
	s.kernel.WillBlock(ctx.Number)
	s.awaitUnapplied(ctx, node)
	if !quiet {
		onPage = onlyCutters(onPage)
	}
	drop := func(uint64) {
		if drops {
			s.dropAll(node)
		}
	}
	for again := true; again; drops = true {
		if err := s.file(node).clearTails(ctx, attr.Size, quiet, onPage, drop); err != nil {
			return err
		}
		s.nodes.with(node, func(*nodeState) { _, again = p.tailBelow(g.size) })
	}
	if !s.extend(ctx, attr, g) {
		return nil
	}
	if writes && (s.weakExpiry || !s.file(node).writesEnd(ctx)) {
		s.file(node).searchUsers(true)
		if err := s.file(node).awaitUsers(ctx, true, onPage); err != nil {
			return err
		}
	}
	if spoils { // no reader has begun since, and none may until the spoilt pages are gone
		s.notify(node, int64(pageStart(from)), 0)
	}
	s.nodes.with(node, func(n *nodeState) {
		if t, _ := p.tailBelow(g.size); n.growsTo(ctx, attr) {
			n.size = max(n.size, min(g.size, t.off))
		}
	})
	return nil
}

// mayWriteUnannounced reports whether a buffered write may be in progress that has sent no request yet. An
// append has its offset even before it announces itself.
func (n *nodeState) mayWriteUnannounced() bool {
	return n.pages.buffering > 0 && (n.noSec || n.pages.appending > 0)
}

// mayZero reports whether a write-back may zero the rest of the page that the kernel's size ends in. Kernels
// without direct writes predate that, unless they are emulated. nodeTable.mu is held.
func (s *Tracker) mayZero(p *pageState) bool {
	return p.mappable > 0 && (s.directWrites || p.writeBacks > 0)
}

func (n *nodeState) mayEndInPage() bool {
	return (max(n.size, n.written)|n.maxSize)%uint64(kernelPage) != 0
}

// growForMapping precedes the reply to a READ whose pages a lease covers. A fault beyond the kernel's size
// raises SIGBUS without a request. But a program such as LMDB learns of new data from the file's header,
// which the recall has dropped. So that READ raises the size, if it needs to wait for no page.
func (s *Tracker) growForMapping(ctx *Request, h *Handle, r *pageRequest) {
	attr, p := h.file.Attr(), r.pages
	var g *growth
	s.nodes.with(r.node, func(n *nodeState) {
		if !n.growsTo(ctx, &attr) || pageStart(attr.Size-1) < max(n.size, n.written, r.end) ||
			n.mayWriteUnannounced() || s.mayZero(p) && n.mayEndInPage() {
			return
		}
		if t, _ := p.tailBelow(attr.Size); t.at <= p.emptiedAt && p.dropped == p.stale && p.short == nil && p.growth == nil &&
			!slices.ContainsFunc(p.requests, func(other *pageRequest) bool { return other.write != nil }) {
			g = s.nodes.beginGrowth(p, attr.Size)
		}
	})
	if g == nil {
		return
	}
	defer s.nodes.with(r.node, func(n *nodeState) { s.nodes.endGrowth(r.node, n) })
	if s.leases.CacheTTL() > 0 {
		return
	}
	s.kernel.WillBlock(ctx.Number)
	s.awaitUnapplied(ctx, r.node)
	if s.file(r.node).clearTails(ctx, attr.Size, false, onlyCutters(failOnPage), func(uint64) {}) != nil {
		return
	}
	request := &Request{began: ctx.began}
	s.file(r.node).startExtension(ctx, g, func() { s.extend(request, &attr, g) })
	s.nodes.with(r.node, func(n *nodeState) {
		if g.sent && n.growsTo(ctx, &attr) && !n.mayWriteUnannounced() {
			n.size = max(n.size, g.size)
		}
		g.size = 0 // the size is void once the lease may end
	})
}

// startExtension returns once extend has raised the size. It may then wait for a page, which waits for the
// caller.
func (f cachedFile) startExtension(ctx *Request, g *growth, extend func()) {
	var done atomic.Bool
	f.kernel.WillBlock(ctx.Number)
	go func() {
		extend()
		done.Store(true)
	}()
	f.poll(context.WithoutCancel(ctx), func() bool {
		sent := false
		f.nodes.with(f.node, func(*nodeState) { sent = g.sent })
		_, asleep := f.notifications(f.node)
		return done.Load() || sent && asleep
	})
}

// shrinkTo precedes the reply to a truncation. If that extends the file, the kernel zeroes its pages from
// its old size on, where another client may have appended, and a mapping would store those zeros. So the
// size first goes beyond the new one.
func (f cachedFile) shrinkTo(ctx *Request, size uint64) {
	extends, old := f.bases.Writable(f.node), uint64(0)
	shared := extends && !f.leases.Private(f.Inode(f.node)) // a READ may have yet to arrive
	f.nodes.with(f.node, func(n *nodeState) {
		old = n.likelySize
		extends = extends && (n.pages.read || shared) && size > max(n.size, n.written) && (size|n.size|n.maxSize)%uint64(kernelPage) != 0
	})
	if extends {
		g := &growth{size: size + 1}
		f.startExtension(ctx, g, func() { f.raise(g, func(*nodeState) bool { return true }) })
		f.zeroedBeyond(old) // by a write-back that waits for this truncation
	}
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

// extend raises the kernel's size up to the first tail, unless attr is outdated by now. That cancels the
// reply.
func (s *Tracker) extend(ctx *Request, attr *client.Attr, g *growth) bool {
	node, size := s.Node(attr.Inode), uint64(0)
	raised := s.file(node).raise(g, func(n *nodeState) bool {
		t, _ := n.pages.tailBelow(g.size)
		g.size = min(g.size, t.off)
		size = g.size
		return n.growsTo(ctx, attr) && size > n.size
	})
	if raised {
		s.sizeRaised(node, size, ctx.locked)
	}
	return raised
}

// raise sends the notification for a growth, if it is still due.
func (f cachedFile) raise(g *growth, due func(*nodeState) bool) bool {
	var size uint64
	var sent *notification
	f.afterShortReads(f.node, nil, func(n *nodeState) {
		if due(n) {
			size, sent, g.sent = g.size, f.nodes.beginNotification(n), true
			n.mayReach(size)
		}
	})
	if size == 0 {
		return false
	}
	f.kernel.ExtendInode(f.node, size)
	f.nodes.endNotification(sent, span{node: f.node})
	f.notify(f.node, int64(size-1), 1) // the empty page that this left
	return true
}

// mayReach raises the bound on the kernel's size, also for the READs in progress.
func (n *nodeState) mayReach(size uint64) {
	n.noteSize(size)
	n.maxSize, n.likelySize, n.offsets.raising = max(n.maxSize, size), max(n.likelySize, size), size
	n.confirm(size)
	if n.pages != nil {
		n.pages.expect(size)
	}
}

func (p *pageState) expect(size uint64) {
	for _, r := range p.requests {
		r.expected = max(r.expected, size)
	}
}

// confirm follows an unconditional growth, which covers the smaller sizes that the kernel may have kept.
func (n *nodeState) confirm(size uint64) {
	if size >= n.doubted {
		n.doubted = 0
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
	if n.truncations == 0 || ctx.locked { // a truncation makes the kernel ignore other replies
		n.expectSize(size)
	}
	if size <= max(n.size, n.written) || !n.isOpen() || n.truncations > 0 && ctx.locked {
		n.size, n.written = size, 0
	}
	if !ctx.leased && !ctx.needsLease || n.pages.readers == 0 || size > n.maxSize {
		n.maxSize = size
	}
}

// expectSize records the size that a reply gives the kernel. The WRITEs in progress will extend the file from there.
func (n *nodeState) expectSize(size uint64) {
	if size < n.likelySize && n.isOpen() {
		if gap := &n.pages.growthGap; gap.end > 0 {
			gap.start = min(gap.start, size)
		}
		for _, r := range n.pages.requests {
			if w := r.write; w != nil && w.gap.end > 0 {
				w.gap.start = min(w.gap.start, size)
			} else if w != nil && !w.back && size != pageStart(size) {
				w.gap = span{w.node, size, w.end}
			}
		}
	}
	n.likelySize = size
}

// wrote precedes the reply to a WRITE, which extends the kernel's size and cancels short counts.
func (s *Tracker) wrote(ctx *Request, w span, own *pageRequest) {
	s.afterShortReads(w.node, own, func(n *nodeState) {
		if own == nil || !own.write.back { // which holds no lock
			n.noteWritten(w)
			n.confirm(w.end)
		}
		if own != nil && n.likelySize < w.end {
			own.write.adds = span{w.node, n.likelySize, w.end}
		}
		n.maxSize, n.likelySize, n.written = max(n.maxSize, w.end), max(n.likelySize, w.end), max(n.written, w.end)
		s.nodes.cancelReplies(n)
		if n.pages.wroteAt = n.notifiedAt; n.pages.readers > 0 {
			n.pages.lastWrite, n.pages.lastEnd = &reply{thread: ctx.Thread, request: ctx.Number}, w.end
			if n.pages.exposure.excludes = own != nil && own.write.excludes; n.pages.exposure.excludes {
				n.pages.expect(w.end)
			}
		}
	})
}

// Extended precedes the reply to a FALLOCATE or COPY_FILE_RANGE that has changed a file up to end. The
// mount raises the size itself. Otherwise the kernel would zero what lies beyond its old size, and before
// Linux 5.16 a copy would neither raise the size nor cancel older attributes.
func (s *Tracker) Extended(ctx *Request, h *Handle, end uint64) error {
	attr := h.file.Attr()
	attr.Size = end
	s.nodes.revealMtime(h.node)
	s.HoldsLock(ctx, h.node)
	own := &Request{Context: ctx.Context, Number: ctx.Number, Thread: ctx.Thread, began: s.nodes.clock.Load(), locked: true}
	if err := s.fitPages(own, &attr); err != nil {
		return err
	}
	s.notify(h.node, -1, 0)
	s.wrote(ctx, span{h.node, end, end}, nil)
	return nil
}

// truncating tells whether this mount is truncating a file. Until the reply, the kernel accepts no
// other size and writes no page back.
func (t *nodeTable) truncating(id uint64) (is bool) {
	t.with(id, func(n *nodeState) { is = n.truncations > 0 })
	return is
}

// AwaitCuts precedes BeginTruncate, for which READs wait. It fails if the new size would reveal what a thread
// has yet to zero, and that sleeps for a page: it may be waiting for this truncation.
func (s *Tracker) AwaitCuts(ctx *Request, id, size uint64) error {
	if _, reveals := s.nodes.tailBelow(id, size); !reveals {
		return nil
	}
	return s.file(id).awaitUsers(ctx, false, s.file(id).failIfStuck())
}

// BeginTruncate is called for a request that sets the size, and end before its reply. It keeps
// preparePages from restoring the size that the truncation takes away.
func (s *Tracker) BeginTruncate(ctx *Request, id, size uint64) (end func()) {
	t := &s.nodes
	t.with(id, func(n *nodeState) { n.truncations, n.emptying = n.truncations+1, size == 0 })
	if len(t.requestsIn(id, phaseWriting, phaseDeferred)) > 0 { // with O_TRUNC, the kernel does not wait for its write-backs
		s.kernel.WillBlock(ctx.Number)
		s.awaitWriteBacks(id)
	}
	s.awaitNotifications(ctx, id) // an extension must not take effect afterwards
	return func() {
		t.with(id, func(n *nodeState) {
			n.truncations--
			if n.pages != nil && n.pages.used {
				n.unapplied = &reply{thread: ctx.Thread, request: ctx.Number}
				n.pages.truncator, n.pages.unread = n.unapplied, nil
			}
			if t.cancelReplies(n); n.pages != nil {
				n.pages.truncatedAt = n.notifiedAt
			}
			n.size, n.written, n.changedAt = min(n.size, size), 0, n.notifiedAt
			n.maxSize, n.likelySize = min(n.maxSize, size), min(n.likelySize, size)
		})
	}
}
