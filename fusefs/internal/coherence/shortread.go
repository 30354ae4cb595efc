package coherence

import (
	"cmp"
	"context"
	"errors"
	"math"
	"runtime"
	"slices"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// A READ can find that a file ends below the kernel's size, and readers would then see the padding. So the
// mount looks at that size, and has a helper process ask for the attributes if it is too large (lowerSize).
//
// If that fails, a page fault can still get the page (exposure.go). Otherwise only the short count is left. It
// lowers the size only if the inode's attr_version has not changed since the kernel issued the READ
// (fuse_read_update_size). Notifications, writes and other short counts all change it. A buffered write that
// extends the file cancels the count too, and can begin at any moment. So beside such a writer the READ fails.
//
// A READ locks its pages before it is issued. So it is known to be newer than a change if one of
// its pages has been dropped since, or was locked by another READ. Such pages are settled. Any
// other READ settles its pages and fails, which ends only a read-ahead, and the kernel reads them
// again one by one. Until it has applied the short count, everything else that changes attr_version
// waits.
//
// Some kernels, such as RHEL 9's, also ignore the count if any other inode's attr_version has changed
// since this one's. So there, such a change unsettles the pages for read(2), which can be repeated. A
// page fault cannot, and shows the padding anyway.
//
// A count cancels the attributes in flight too, and one from beyond the end lowers the size only to its
// own offset. SEEK_END would return that size, so the READ lets the GETATTRs in progress go first. It
// cannot know of one that the kernel has yet to send.

var (
	errTruncated  = proto.E(proto.Interrupted, "read", "", "another client truncated the file during the read")
	errFetchAgain = errors.New("the data of the READ is outdated")
)

// retryPatience bounds the waits for a READ that may never come. A later one fails again.
const retryPatience = 250 * time.Millisecond

// shortRead is a READ that found the end of the file below the kernel's size.
type shortRead struct {
	*reply
	failed *pageRequest // nil if it was answered with its count
	end    uint64       // of the file
}

// repeatedBy reports whether a request has locked the pages of a failed READ again.
func (r *shortRead) repeatedBy(other *pageRequest) bool {
	return r != nil && r.failed != nil && r.failed != other && other.locksPages() && r.failed.overlaps(&other.span)
}

// endedBy reports whether such a request has the page at which the count was short.
func (r *shortRead) endedBy(other *pageRequest) bool {
	return r.repeatedBy(other) && other.start <= r.end && other.end > pageStart(r.end)
}

// notification is one that is being sent.
type notification struct {
	thread uint32
	at     uint64
	bumps  uint64
}

// afterShortReads calls fn under the lock, once no short count can be cancelled. If own is not nil,
// it does not wait for the READ that own repeats.
func (s *Tracker) afterShortReads(node uint64, own *pageRequest, fn func(*nodeState)) {
	for {
		var r *shortRead
		s.nodes.with(node, func(n *nodeState) {
			if n.pages == nil || n.pages.short == nil || own != nil && n.pages.short.endedBy(own) {
				fn(n)
			} else {
				r = n.pages.short
			}
		})
		if r == nil {
			return
		}
		s.awaitReply(context.Background(), r.reply)
		ctx, cancel := context.WithTimeout(context.Background(), retryPatience)
		s.poll(ctx, func() (over bool) {
			over = true
			s.nodes.with(node, func(n *nodeState) { over = r.failed == nil || n.pages.short != r })
			return over
		})
		cancel()
		s.nodes.with(node, func(n *nodeState) {
			if n.pages.short == r {
				n.pages.short = nil
			}
		})
	}
}

// cancelReplies records that the kernel is about to ignore the replies in flight. t.mu is held.
func (t *nodeTable) cancelReplies(n *nodeState) {
	t.bumps++
	if n.notifiedAt, n.unchanged = t.clock.Add(1), false; n.pages != nil {
		n.pages.settled = span{}
	}
}

// beginNotification is cancelReplies for a notification. The same goroutine must pass the result to
// endNotification.
func (t *nodeTable) beginNotification(n *nodeState) *notification {
	if t.cancelReplies(n); !n.inPageCache() && !n.isOpen() {
		return nil
	}
	runtime.LockOSThread()
	sent := &notification{thread: procfs.OwnThread(), at: n.notifiedAt, bumps: t.bumps}
	n.pages.notifying = append(n.pages.notifying, sent)
	return sent
}

// endNotification settles the pages that a notification has dropped, unless something interfered.
func (t *nodeTable) endNotification(sent *notification, dropped span) {
	if sent == nil {
		return
	}
	runtime.UnlockOSThread()
	t.with(dropped.node, func(n *nodeState) {
		p := t.pagesOf(dropped.node)
		p.notifying = slices.DeleteFunc(p.notifying, func(other *notification) bool { return other == sent })
		if n.notifiedAt == sent.at && len(p.notifying) == 0 {
			p.settled, p.settledAt = dropped, sent.bumps
		}
	})
}

// reachedEnd handles a READ that found the end of the file. It fails if the kernel may keep a
// larger size.
func (s *Tracker) reachedEnd(ctx *Request, r *pageRequest, end uint64) error {
	s.file(r.node).awaitTruncation(ctx)
	s.file(r.node).checkDoubtedSize(ctx, end)
	p, lowers, below, fails := r.pages, false, false, false
	several, repeats := r.end-r.start > uint64(kernelPage), false
	s.nodes.with(r.node, func(n *nodeState) {
		lowers, repeats = end < n.likelySize && n.certain != nil, slices.ContainsFunc(p.unread, r.overlaps)
	})
	beyond := end == r.start && (several || repeats && s.threads.InFault(ctx.Thread) == procfs.Yes)
	if lowers {
		s.kernel.WillBlock(ctx.Number)
		s.file(r.node).awaitCertain(ctx)
	}
	s.nodes.with(r.node, func(n *nodeState) {
		if g := p.growth; g != nil && r.admittedAt > g.since { // this READ knows better
			g.size = min(g.size, end)
		}
		if end < n.mostOffset() { // the count may lower the size, even one that the kernel has kept unseen
			n.noteSize(end)
		}
		// A mapping shows the last page's padding anyway. And until a count is applied, this one could cancel it.
		below = p.readers > 0 && (end < min(r.expected, n.maxSize) || p.short != nil)
		if p.readers == 0 { // a count that the kernel ignores would let it map whole pages of zeros
			fails = p.endsReadAhead(r.span, r.passes(end)) || beyond
		} else { // its program may have gone on to a buffered write, which the helper's cut would spoil
			fails = p.endsReadAhead(r.span, below && p.short == nil && end < n.likelySize && p.buffering > 0 && n.noSec && several)
		}
		if n.size, n.written = min(n.size, end), min(n.written, end); !below {
			if !fails {
				n.expectSize(min(n.likelySize, end))
			}
			n.addTail(tail{end, r.admittedAt, true})
		}
	})
	if fails {
		return errTruncated
	}
	if !below {
		return nil
	}
	return s.file(r.node).endBelowSize(ctx, r, end)
}

// awaitTruncation holds a READ back until the kernel has the size of the local truncation that it has found. The
// kernel ignores short counts meanwhile, so a page fault would map zeros in place of raising SIGBUS.
func (f cachedFile) awaitTruncation(ctx *Request) {
	var last *reply
	f.nodes.with(f.node, func(n *nodeState) { last = n.pages.truncator })
	if last != nil && !last.applied.Load() {
		f.kernel.WillBlock(ctx.Number)
		f.awaitReply(ctx, last)
		f.awaitCertain(ctx)
	}
}

// passes reports whether a range has a whole page beyond an end.
func (s *span) passes(end uint64) bool { return pageStart(s.end-1) >= end }

// endsReadAhead reports whether a READ that had better fail may do so, because a page that is wanted is read again.
func (p *pageState) endsReadAhead(at span, unwanted bool) bool {
	if !unwanted {
		p.unread = nil
	}
	if !unwanted || slices.ContainsFunc(p.unread, at.overlaps) {
		return false
	}
	p.unread = append(p.unread[len(p.unread)/maxRecentReads:], &at)
	return true
}

// endBelowSize handles a READ whose padding the kernel's size may cover.
func (f cachedFile) endBelowSize(ctx *Request, r *pageRequest, end uint64) error {
	p, size, seenAt, fits := r.pages, uint64(0), uint64(1), false
	accept := func(n *nodeState) {
		p.short = &shortRead{reply: &reply{thread: ctx.Thread, request: ctx.Number}, end: end}
		n.noteSize(min(n.maxSize, end))
		n.expectSize(min(n.likelySize, end))
		n.maxSize, n.written = min(n.maxSize, end), 0
		n.addTail(tail{end, r.admittedAt, true})
		f.nodes.cancelReplies(n)
	}
	f.awaitQueries(ctx, r)
	f.awaitUnapplied(ctx, f.node)
	for attempt := 0; attempt < maxRefreshes && size <= end && seenAt > 0; attempt++ {
		size, seenAt = f.lowerSize(ctx, r, end)
		f.afterShortReads(f.node, r, func(n *nodeState) {
			if fits = size <= end && n.notifiedAt <= seenAt && f.leases.CacheTTL() == 0; fits {
				accept(n)
			}
		})
		if fits {
			return nil
		}
	}
	if r.outdated(end) {
		return errFetchAgain
	}

	repeatable := size > end && f.threads.InRead(ctx.Thread, f.Inode(f.node).Slot()) == procfs.Yes
	tooLarge := func(n *nodeState) bool {
		return size > end && (size != unknownSize || repeatable && end < n.likelySize)
	}
	mayCancel := func(n *nodeState) bool { return tooLarge(n) && p.buffering > 0 && n.noSec } // a buffered write may
	f.afterShortReads(f.node, r, func(n *nodeState) {
		disturbed := tooLarge(n) && repeatable && f.fragileCounts && p.settledAt != f.nodes.bumps
		if fits = !mayCancel(n) && (p.settled.overlaps(&r.span) && p.lastWrite == nil && !disturbed || end >= n.maxSize); fits {
			accept(n)
		}
	})
	if exposed := !fits && !repeatable && f.expose(ctx, r, end); exposed && r.passes(end) { // only the last page is shown
		return errTruncated
	} else if fits || exposed {
		return nil
	}

	var sent *notification
	f.afterShortReads(f.node, r, func(n *nodeState) {
		if !mayCancel(n) {
			p.short = &shortRead{reply: &reply{thread: ctx.Thread, request: ctx.Number}, failed: r, end: end}
			sent = f.nodes.beginNotification(n)
		}
	})
	if sent != nil {
		f.awaitLastWrite(ctx, f.node)
		f.awaitCertain(ctx)
		f.settlePages(ctx, r, sent)
	}
	return errTruncated
}

// checkDoubtedSize corrects maxSize, which a reply lowers while the file has no readers, although the kernel
// may ignore that reply.
func (f cachedFile) checkDoubtedSize(ctx *Request, end uint64) {
	doubted := false
	f.nodes.with(f.node, func(n *nodeState) { doubted = n.pages.readers > 0 && n.maxSize <= end && end < n.doubted })
	if !doubted {
		return
	}
	f.kernel.WillBlock(ctx.Number)
	if size, known := f.sizes.Cached(ctx.Thread, f.Inode(f.node)); known && size > end {
		f.nodes.with(f.node, func(n *nodeState) { n.mayReach(size) })
	}
}

const (
	unknownSize  = math.MaxUint64
	maxRefreshes = 4
	maxFetches   = 16
)

// lowerSize has the kernel ask for the size if its own is beyond end. It returns the kernel's size or
// unknownSize, and the clock before it looked, or 0 if a write or a notification may yet raise it beyond end.
// Once the helper has started, it waits only briefly, because that may be waiting for this READ.
func (f cachedFile) lowerSize(ctx *Request, r *pageRequest, end uint64) (size, seenAt uint64) {
	ino, p, attempts := f.Inode(f.node), r.pages, 0
	var asked <-chan struct{}
	var wroteAt uint64
	began := f.now()
	f.kernel.WillBlock(ctx.Number)
	f.poll(ctx, func() bool {
		rising, undone := false, false
		f.nodes.with(f.node, func(*nodeState) {
			rising, undone, wroteAt = p.mayRiseBeyond(end), p.wroteAt != wroteAt, p.wroteAt
		})
		if asked != nil && (undone || syncx.IsClosed(asked)) { // a notification may have cancelled the reply
			asked, attempts = nil, attempts+1
		}
		futile, threads := attempts == maxRefreshes || f.now().Sub(began) > retryPatience || r.outdated(end), []uint32{ctx.Thread}
		if rising {
			f.awaitLastWrite(ctx, f.node)
		}
		f.nodes.with(f.node, func(*nodeState) {
			rising = p.mayRiseBeyond(end)
			futile = futile || rising || p.short != nil && p.short.failed != nil || p.buffersWrite()
			threads = append(threads, p.writer) // a mapping can outlast its descriptor
			size, seenAt = unknownSize, f.nodes.clock.Load()
		})
		if rising || !f.awaitNotifications(ctx, f.node) {
			seenAt = 0
		}
		for _, thread := range threads {
			if cached, known := f.sizes.Cached(thread, ino); known {
				if size = cached; size <= end || futile {
					return true
				}
				if asked == nil {
					f.nodes.with(f.node, func(*nodeState) { p.refresher = thread })
					if asked = f.sizes.Refresh(thread, ino); asked != nil && attempts == 0 {
						began = f.now()
					}
				}
				return false
			}
		}
		return true
	})
	return size, seenAt
}

// ReplyRefresh precedes the reply to the GETATTR of Sizes.Refresh, which must not be cacheable. Unlike
// ReplyAttr it waits for no page. It returns false if the reply must be an error, because the size is not lower.
// The kernel ignores the reply if its size changes from now on, so that reveals no tail.
func (s *Tracker) ReplyRefresh(ctx *Request, attr *client.Attr) (lowers bool) {
	node, thread := s.Node(attr.Inode), uint32(0)
	s.kernel.WillBlock(ctx.Number)
	s.file(node).awaitCertain(ctx) // or this reply would be cancelled
	s.afterShortReads(node, nil, func(*nodeState) { thread = s.nodes.pagesOf(node).refresher })
	size, known := s.sizes.Cached(thread, attr.Inode)
	if ctx.leased, ctx.refreshes, lowers = true, true, known && attr.Size < size; lowers { // by the READ
		s.report(ctx, node, attr)
	}
	return lowers
}

// QuerySize is called for a GETATTR whose caller will use the kernel's size, and end after ReplyAttr.
func (s *Tracker) QuerySize(ctx *Request, h *Handle) (end func()) {
	p, node := &pageState{}, h.node
	ctx.sizeOnly, ctx.locked = true, h.bypasses // only lseek asks through such a handle
	if ctx.locked {
		s.HoldsLock(ctx, node)
		s.file(node).unpin(nil)
	}
	s.nodes.with(node, func(*nodeState) {
		p = s.nodes.pagesOf(node)
		p.queries, h.thread = append(p.queries, ctx), cmp.Or(ctx.Thread, h.thread)
	})
	return func() {
		s.nodes.mu.Lock()
		defer s.nodes.mu.Unlock()
		p.queries = slices.DeleteFunc(p.queries, func(other *Request) bool { return other == ctx })
	}
}

// awaitQueries holds a READ back until no request for the size is in progress. It gives way to a recall,
// a drop of pages and a failed READ, which may be waiting for it and have cancelled those requests.
func (f cachedFile) awaitQueries(ctx *Request, r *pageRequest) {
	f.pollBriefly(ctx, func() bool {
		f.nodes.mu.Lock()
		defer f.nodes.mu.Unlock()
		p := r.pages
		return len(p.queries) <= p.exposure.held || f.nodes.revoked[f.node] > 0 || p.growth != nil || p.extending > 0 || p.short != nil && p.short.failed != nil
	})
}

// pollBriefly is poll for what may be waiting for the caller.
func (s *Tracker) pollBriefly(ctx *Request, done func() bool) bool {
	if done() {
		return true
	}
	s.kernel.WillBlock(ctx.Number)
	limited, cancel := context.WithTimeout(ctx, retryPatience)
	defer cancel()
	return s.poll(limited, done)
}

// awaitLastWrite waits until the last WRITE's thread has changed attr_version, unless it sleeps for a
// page. A direct write first drops its pages again (fuse_direct_io).
func (s *Tracker) awaitLastWrite(ctx context.Context, node uint64) {
	var last *reply
	s.nodes.with(node, func(*nodeState) { last = s.nodes.pagesOf(node).lastWrite })
	if last == nil {
		return
	}
	s.poll(ctx, func() bool { return last.applied.Load() || !s.kernel.InFlight(last.request) })
	if !last.applied.Load() && s.file(node).maySleep(ctx, last) {
		return
	}
	s.nodes.with(node, func(*nodeState) {
		if p := s.nodes.pagesOf(node); p.lastWrite == last {
			p.lastWrite, p.settled = nil, span{} // a READ in flight may be older than its change
		}
	})
}

// maySleep waits until the thread of a WRITE that has its reply has returned, or may sleep for a page. A thread
// that sleeps may be in a later call, which only the inode's lock shows.
func (f cachedFile) maySleep(ctx context.Context, last *reply) bool {
	var now procfs.Activity
	if f.threads.Visible(last.thread) {
		first := f.threads.Activity(last.thread)
		f.poll(ctx, func() bool {
			now = f.threads.Activity(last.thread)
			return last.applied.Load() || now.ProgressedSince(first) == procfs.Yes
		})
		if now.Blocked() != procfs.Yes {
			return false
		}
	}
	unlocked := f.whenReturned(last)
	if unlocked == nil && now.Blocked() != procfs.Yes || f.seeking() {
		return false
	}
	if unlocked != nil && now.WaitsForPage() != procfs.Yes {
		waitFor(ctx, unlocked, lockPatience)
	}
	return !syncx.IsClosed(unlocked) && now.WaitsForPage() != procfs.No
}

// endLastWrite is called for a thread's later request. nodeTable.mu is held.
func (p *pageState) endLastWrite(thread uint32) {
	if thread != 0 && p.lastWrite != nil && p.lastWrite.thread == thread {
		p.lastWrite, p.settled = nil, span{} // a READ in flight may be older than its change
	}
}

// settlePages cancels the attributes in flight, and waits until nothing else can cancel a count.
func (s *Tracker) settlePages(ctx *Request, r *pageRequest, sent *notification) {
	s.kernel.InodeNotify(r.node, -1, 0)
	s.nodes.endNotification(sent, span{node: r.node})
	if s.awaitNotifications(ctx, r.node) { // only a truncation can have come in between, and that sets the size itself
		s.nodes.with(r.node, func(*nodeState) { r.pages.settled, r.pages.settledAt = r.span, sent.bumps })
	}
}

// notifications returns how many are being sent for a node, and whether all of them wait for a page.
func (s *Tracker) notifications(node uint64) (count int, asleep bool) {
	var all []*notification
	s.nodes.with(node, func(*nodeState) { all = slices.Clone(s.nodes.pagesOf(node).notifying) })
	return len(all), !slices.ContainsFunc(all, func(n *notification) bool { return s.threads.Notifier(n.thread).Blocked() != procfs.Yes })
}

// awaitNotifications waits until those being sent have changed the size and attr_version. They may
// not end before the caller's request does, but they sleep only after that change.
func (s *Tracker) awaitNotifications(ctx *Request, node uint64) bool {
	return s.pollBriefly(ctx, func() bool {
		_, asleep := s.notifications(node)
		return asleep
	})
}
