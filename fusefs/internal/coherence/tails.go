package coherence

import (
	"bytes"
	"math"
	"slices"

	"golang.org/x/sys/unix"
)

// Beyond its size, the kernel takes a file's cached bytes for its own. Four kinds of users put zeros there
// or rely on them, each with a size that may be long outdated when it acts:
//
//   - A reader finds the padded last page, and only then looks at the size (filemap_read).
//   - A thread that applies a new size zeroes the page beyond it (cuts.go).
//   - A buffered write zeroes the pages from the size up to its offset (fuse_perform_write).
//   - A write-back zeroes the rest of the page that the size ends in (iomap_writeback_handle_eof).
//
// That is harmless while the size stays. So one rule covers them all: before the size grows over such a
// tail, by a notification or by a reply, the mount drops the tail and waits for the users. A file that
// keeps whole pages has no tail, and so grows without a wait for its readers.
//
// The last two kinds begin unannounced. Where they can, the mount keeps readers out, raises the size, and
// drops the page once more. Meanwhile it crops write-backs at the old size.

// tail is an offset beyond which the kernel may have wrong bytes, or may discard pages.
type tail struct {
	off   uint64
	at    uint64 // a drop that begins after this clock removes it
	zeros bool   // a reader may hold such bytes
}

// maxTails bounds the tails of a file. More are summed up.
const maxTails = 8

// addTail needs nodeTable.mu.
func (n *nodeState) addTail(t tail) {
	p := n.pages
	p.tails = slices.DeleteFunc(p.tails, func(old tail) bool { return old.off == t.off && old.zeros == t.zeros && old.at <= t.at })
	if len(p.tails) == maxTails {
		sum, _ := p.tailBelow(math.MaxUint64)
		p.tails = []tail{sum}
	}
	p.tails, n.size, n.written = append(p.tails, t), min(n.size, t.off), min(n.written, t.off)
}

// tailBelow sums up the tails that a size would reveal.
func (p *pageState) tailBelow(size uint64) (sum tail, found bool) {
	sum.off = math.MaxUint64
	for _, t := range p.tails {
		if t.off < size {
			sum, found = tail{min(sum.off, t.off), max(sum.at, t.at), sum.zeros || t.zeros}, true
		}
	}
	return sum, found
}

func (t *nodeTable) tailBelow(node, size uint64) (sum tail, found bool) {
	t.with(node, func(*nodeState) { sum, found = t.pagesOf(node).tailBelow(size) })
	return sum, found
}

// clearTails removes the present tails below a size, whose pages drop removes. It waits for the readers
// if a tail has zeros or readers is set. onPage is that of awaitUsers.
func (f cachedFile) clearTails(ctx *Request, size uint64, readers bool, onPage func(bool) error, drop func(from uint64)) error {
	var cut *cut
	began := f.nodes.clock.Add(1)
	f.nodes.with(f.node, func(n *nodeState) { cut = n.pages.cut })
	if err := f.awaitUsers(ctx, false, onPage); err != nil {
		return err
	}
	t, _ := f.nodes.tailBelow(f.node, size)
	drop(t.off)
	f.nodes.with(f.node, func(n *nodeState) {
		t, _ = n.pages.tailBelow(size) // with the READs that the drop has waited for
		readers = (readers || t.zeros) && n.pages.readers > 0
	})
	if readers {
		f.kernel.WillBlock(ctx.Number)
		f.searchUsers(false)
		if err := f.awaitUsers(ctx, true, onPage); err != nil {
			return err
		}
	}
	f.nodes.with(f.node, func(n *nodeState) {
		n.pages.tails = slices.DeleteFunc(n.pages.tails, func(t tail) bool { return t.off < size && t.at < began })
		if c := n.pages.cut; c != nil && c == cut && c.size < size && (ctx.locked || !n.mayWriteUnannounced()) {
			n.pages.cut = nil
		}
	})
	return nil
}

// checkTail precedes the data of a buffered WRITE. The page at the kernel's size may be spoilt: if another
// client has changed the size, the kernel has zeroed a gap there, or put an append in the wrong place. Or a
// later READ has replaced the page.
//
// The WRITE keeps a partial last page locked, so it cannot wait for a thread that sleeps for that page.
// A reader may then hold the spoilt page before it, and a cutter would zero the write. So the write fails.
func (s *Tracker) checkTail(ctx *Request, w *write) error {
	size, cut, gap := w.file.Attr().Size, false, span{}
	replaced := slices.ContainsFunc(w.reads, func(read uint64) bool { return read > ctx.Number })
	shared := w.reread && !s.leases.Private(s.Inode(w.node))
	s.nodes.with(w.node, func(n *nodeState) {
		replaced = replaced || shared && size != n.pages.lastEnd // a resize may have dropped it before the WRITE was sent
		from := max(n.size, n.written)
		spoilt := from < min(size, w.start) && (from|n.maxSize|w.start)%uint64(kernelPage) != 0
		if w.appends {
			from, spoilt = min(w.start, size), size != w.start
		}
		if spoilt && n.pages.read {
			n.addTail(tail{from, s.nodes.clock.Add(1), true})
		}
		w.held = w.mayKeepLock() && (spoilt && !n.pages.isEmpty() || replaced) && n.pages.readers > 0 &&
			from < w.lastPage().start && pageStart(w.start) <= from+uint64(kernelPage)
		if w.held { // until the reply, so that no reader begins
			n.pages.extending++
		}
		t, _ := n.pages.tailBelow(w.end)
		cut, gap = t.zeros, n.pages.growthGap
	})
	if gap.end = min(gap.end, w.start); gap.start < gap.end { // a write-back may arrive after the cropping has ended
		for _, part := range gap.partialPages() {
			s.file(w.node).zeroed(part.start, part.end)
		}
	}
	if !w.held && !(cut && w.mayKeepLock()) {
		return nil
	}
	if w.held {
		s.file(w.node).searchUsers(false)
	}
	return s.file(w.node).awaitUsers(ctx, w.held, s.file(w.node).failIfStuck())
}

// clearForWrite precedes the reply to a WRITE, which raises the kernel's size to its end.
func (s *Tracker) clearForWrite(ctx *Request, r *pageRequest) error {
	w, onPage := r.write, onlyCutters(waitOnPage)
	drop := func(from uint64) {
		if from < w.end && s.nodes.hasPages(w.node) {
			s.kernel.WillBlock(ctx.Number)
			s.notify(w.node, int64(from), int64(w.end-from))
		}
	}
	if s.file(w.node).beginTurn(ctx, r); w.isMoved() {
		s.nodes.with(w.node, func(n *nodeState) { n.addTail(tail{w.covered.end, s.nodes.clock.Add(1), true}) })
	}
	if w.buffered {
		onPage = skipOnPage
		if w.held {
			onPage = func(bool) error { return s.file(w.node).heldError(ctx, w) }
		}
		drop = func(from uint64) {
			s.dropReread(ctx, w, span{w.node, from, w.start})
			if w.file.Attr().Size < w.end { // otherwise it has replaced the tail within its own range
				s.dropReread(ctx, w, span{w.node, max(from, w.start), w.end})
			}
		}
	}
	var t tail
	found, spoils, gap := false, false, span{}
	s.nodes.with(w.node, func(*nodeState) {
		t, found = r.pages.tailBelow(w.end)
		if gap, spoils = w.gap, w.gap.start < w.gap.end && s.mayZero(r.pages); spoils && !found && !r.pages.read {
			spoils, r.pages.unraised = false, w.end
		}
		if found || spoils || w.excludes {
			r.pages.extending++
		}
	})
	if !found && !spoils && !w.excludes {
		return nil
	}
	if (spoils || w.isMoved() || w.excludes) && !w.buffered {
		onPage = waitOnPage
	}
	defer s.nodes.with(w.node, func(n *nodeState) {
		if r.pages.extending--; w.buffered && t.zeros && t.off >= w.lastPage().start && w.end != pageStart(w.end) {
			n.addTail(tail{w.end, s.nodes.clock.Add(1), true}) // the page stays, with less padding
		}
	})
	for again := true; again; _, again = s.nodes.tailBelow(w.node, w.end) {
		s.withdrawWrite(ctx, w.node)
		if err := s.file(w.node).clearTails(ctx, w.end, spoils, onPage, drop); err != nil {
			return err
		}
		if w.excludes {
			if err := s.file(w.node).awaitUsers(ctx, true, onPage); err != nil {
				return err
			}
		}
		if spoils {
			g, file := &growth{size: min(w.end, w.file.Attr().Size)}, s.file(w.node)
			file.startExtension(ctx, g, func() {
				file.raise(g, func(n *nodeState) bool {
					t, _ := n.pages.tailBelow(g.size)
					g.size = min(g.size, t.off)
					w.adds.start = max(w.adds.start, g.size)
					return g.size > 0
				})
			})
			if drop(gap.start); w.buffered {
				s.dropReread(ctx, w, w.span)
			}
			spoils = false
		}
		s.wrote(ctx, w.span, r)
	}
	return nil
}

// heldError fails a WRITE whose data is written. A program repeats a call after EINTR, so an append gets EIO.
func (f cachedFile) heldError(ctx *Request, w *write) error {
	flags, known := f.threads.WriteFlags(ctx.Thread)
	if w.appends || flags&unix.RWF_APPEND != 0 || !known && w.file.Attr().Size == w.end {
		return errHeld
	}
	return errOnPage
}

// raiseForRead precedes the reply to a READ. Until the first one, WRITEs leave it to their threads to raise the
// size, and the last may have yet to run. If the file is smaller, the READ's short count must not be cancelled.
func (f cachedFile) raiseForRead(ctx *Request, h *Handle, p *pageState) {
	size, end := uint64(0), h.file.Attr().Size
	due := func(n *nodeState) bool { return n.size < size && size <= min(n.written, end) && n.truncations == 0 }
	f.nodes.with(f.node, func(n *nodeState) {
		if size = p.unraised; !due(n) {
			size, p.unraised = 0, 0
		}
	})
	if size > 0 {
		g := &growth{size: size}
		f.startExtension(ctx, g, func() { f.raise(g, due) })
		f.nodes.with(f.node, func(*nodeState) { p.unraised = 0 })
	}
}

// cropWriteBack returns how many bytes of a write-back count. The kernel crops it at its size, but that may
// just have grown over a spoilt page. No program has learnt of that size yet, so none has stored there.
// The old size is not certain, so it ends only at the first zero, unless an append may be misplaced.
func (t *nodeTable) cropWriteBack(at span, data []byte) uint64 {
	t.with(at.node, func(n *nodeState) {
		p := t.pagesOf(at.node)
		crop := func(gap span) {
			from, to := max(at.start, gap.start), min(at.end, gap.end)
			if from >= to {
				return
			}
			if p.appending > 0 {
				at.end = from
			} else if zero := bytes.IndexByte(data[from-at.start:to-at.start], 0); zero >= 0 {
				at.end = from + uint64(zero)
			}
		}
		crop(p.growthGap)
		for _, r := range p.requests {
			if w := r.write; w != nil { // a growth may have ended while it waits
				crop(span{w.node, max(w.gap.start, n.size), w.gap.end})
			}
		}
	})
	return at.end - at.start
}
