package coherence

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/fusefs/internal/mapped"
	"github.com/distrifs/distrifs/proto"
)

// No page with older data may outlast the reply to a WRITE. Two kinds of WRITE can leave one:
//
//   - A buffered write copies its data into a page, unlocks it, and only then sends the WRITE. If the
//     page is dropped and read again in between, the new page lacks the data. Buffered writes of a
//     file take turns, so another thread must have read the range since the previous one.
//   - The kernel drops the pages of a direct write first, but a mapping may read them again.
//
// Such a page may be dirty, so until it is dropped its write-back waits for the WRITE and is merged.

const maxRecentReads = 16 // per file; the oldest are merged into one range

var errStalePages = proto.E(proto.IO, "write", "", "too many writes are waiting for mapped pages")

// write is a WRITE in progress.
type write struct {
	span
	file     File
	data     []byte
	back     bool                   // a write-back of mapped pages
	copied   bool                   // the pages that it fills have copies
	lease    client.LeaseGeneration // under which their bases were recorded; of a write-back, the exclusive one that it found
	reread   bool                   // its pages may have been read again before it took effect
	unlocked bool                   // its last page is being read or written back, so it has not kept that locked. Guarded by nodeTable.mu
	reads    []uint64               // such READs, which may still have the pages locked
	covered  span                   // where write-backs must not undo it
	held     bool                   // a reader may hold a page that it has spoilt; see checkTail
	gap      span                   // what it adds to the size, if that may end within a page; see tails.go. Guarded by nodeTable.mu
	adds     span                   // what its reply adds to likelySize. Guarded by nodeTable.mu
	appends  bool                   // the descriptor has O_APPEND
	excludes bool                   // readers, until its thread returns; see exposure.go
	buffered bool                   // it goes through the page cache
	spares   []mapped.Range         // what a write-back must not undo. Guarded by nodeTable.mu
	earlier  []*write               // what a write-back waits for
	hurry    chan struct{}          // asks for an early reply; nil if there can be none. Guarded by nodeTable.mu
	done     chan struct{}
}

// noteBeside records that the kernel waits for another request too. nodeTable.mu is held.
func (w *write) noteBeside(other *pageRequest) {
	if w != nil && other.locksPages() && (other.write == nil || other.write.back) && other.overlaps(new(w.lastPage())) {
		w.unlocked = true
	}
}

// mayKeepLock reports whether the last page of a buffered WRITE is locked until the reply if it was not
// cached. It then has no data.
func (s *span) mayKeepLock() bool { return s.end-max(s.start, s.lastPage().start) < uint64(kernelPage) }

// lastPage returns the end of a range, from the start of the page.
func (s *span) lastPage() span { return span{s.node, pageStart(s.end - 1), s.end} }

// recentRead is a READ since the last buffered WRITE.
type recentRead struct {
	span
	thread  uint32 // 0: unknown
	request uint64
}

// Write serves a WRITE. prepare runs before the data is written, and finish after that
// unless it is a write-back. After hooks.ErrResized, prepare runs again.
func (s *Tracker) Write(ctx *Request, h *Handle, in *fuse.WriteIn, data []byte, prepare, finish func() error) (n int, err error) {
	back, phase := in.WriteFlags&fuse.WRITE_CACHE != 0, phaseWriting
	size := len(data)
	if back {
		if data = data[:s.nodes.cropWriteBack(spanOf(in.NodeId, in.Offset, size), data)]; len(data) == 0 {
			return size, nil
		}
	}
	w := &write{span: spanOf(in.NodeId, in.Offset, len(data)), file: h.file, data: data, back: back, done: make(chan struct{})}
	if back {
		return size, s.serveWriteBack(ctx, h, w, prepare)
	}
	if h.bypasses || in.WriteFlags&fuse.WRITE_LOCKOWNER != 0 { // only those name a lock owner
		phase = phaseDirect
	}
	w.buffered, w.appends, ctx.locked = phase == phaseWriting, in.Flags&unix.O_APPEND != 0, true
	r, earlier := s.nodes.beginPages(ctx, w.span, phase, w)
	defer func() { err = s.endWrite(ctx, h, r, err) }()
	if w.buffered {
		if err := cmp.Or(s.checkTail(ctx, w), s.nodes.checkUncut(ctx, w)); err != nil {
			return 0, err
		}
	}
	if err := await(ctx, earlier); err != nil {
		return 0, err
	}
	if w.buffered {
		end, err := s.recordWrite(ctx.Context, r)
		if err != nil {
			return 0, err
		}
		defer end()
	}
	for err = hooks.ErrResized; errors.Is(err, hooks.ErrResized); {
		if err = prepare(); err == nil {
			n, err = s.writeData(ctx, h, r, in)
		}
	}
	if err == nil {
		err = finish()
	}
	if err == nil {
		s.nodes.noteAppend(ctx, w)
	}
	return n, err
}

// writeData follows the descriptor's present flags, which fcntl may have changed.
func (s *Tracker) writeData(ctx *Request, h *Handle, r *pageRequest, in *fuse.WriteIn) (n int, err error) {
	w, off, direct := r.write, int64(in.Offset), r.phase == phaseDirect
	appends := in.Flags&unix.O_APPEND != 0 || ctx.Discards
	if !appends { // it would wait for a recall that waits for the pin
		s.file(w.node).unpin(nil)
	}
	if direct && !appends && s.nodes.hasPages(w.node) {
		if err := await(ctx, s.nodes.cover(r, off)); err != nil {
			return 0, err
		}
	}
	var piece *client.Piece
	if !appends && w.covered == (span{}) && client.FillsPiece(off, len(w.data)) {
		piece = s.kernel.TakeBuffer(ctx.Number)
	}
	switch {
	case appends:
		n, err = s.file(w.node).append(ctx, h, r)
	case piece != nil:
		n, err = h.file.HandOver(ctx.Context, piece, off)
	default:
		n, err = h.file.PlaceAt(ctx.Context, w.data, off)
	}
	if err != nil {
		return 0, err
	}
	if ctx.Discards {
		n = len(w.data)
	}
	if appends && h.file.Attr().Size != w.end {
		s.dropLater(w.node) // the kernel assumes that the data is at its offset
	}
	s.wrote(ctx, w.span, r)
	s.leases.Written(s.Inode(w.node))
	return n, nil
}

// endWrite drops the pages with older data, and those that no lease covers. It returns the WRITE's result.
func (s *Tracker) endWrite(ctx *Request, h *Handle, r *pageRequest, err error) error {
	defer s.nodes.endPages(r)
	w := r.write
	if r.phase == phaseWriting && !(s.leases.KeepsPages(s.Inode(w.node)) && (w.back || s.keepsBases(h, w))) {
		s.dropLater(w.node)
	}
	s.nodes.with(w.node, func(*nodeState) {
		if r.pages.short.endedBy(r) {
			r.pages.short = nil
		}
		r.phase = phaseDirect
		delete(s.nodes.deferred, w)
	})
	close(w.done)
	if w.reread || !w.buffered && w.covered != (span{}) && s.nodes.hasPages(w.node) {
		announced := s.withdrawWrite(ctx, w.node)
		if w.reread { // an append may have landed before its offset
			landed := min(w.start, cmp.Or(w.covered, w.span).start)
			s.dropReread(ctx, w, span{w.node, pageStart(landed), pageStart(w.start)})
			s.dropReread(ctx, w, w.span)
		} else {
			err = cmp.Or(s.file(w.node).dropDirect(ctx, w.covered), err)
		}
		if announced {
			s.wrote(ctx, w.span, r)
		}
	}
	if w.back {
		return err
	}
	if err == nil {
		err = s.clearForWrite(ctx, r)
	}
	if err != nil { // its reply cancels short counts too
		s.withdrawWrite(ctx, w.node)
		shared := !s.leases.Private(s.Inode(w.node))
		s.nodes.with(w.node, func(n *nodeState) {
			if w.adds.end == 0 {
				return
			}
			n.likelySize, n.written = min(n.likelySize, max(w.adds.start, n.size)), 0 // the kernel keeps its size

			if shared { // otherwise an append there replaces only this write's data
				n.noteSize(n.likelySize)
			}
		})
		ctx.finish = func() { s.wrote(ctx, span{node: w.node}, nil) }
		return err
	}
	s.nodes.with(w.node, func(*nodeState) { r.pages.growthGap.start = max(r.pages.growthGap.start, w.end) }) // it has dropped its gap
	return nil
}

// withdrawWrite undoes wrote's announcement of a reply, and reports whether there was one. Recalls and
// READs wait for that reply, and a drop may wait for them.
func (s *Tracker) withdrawWrite(ctx *Request, node uint64) (announced bool) {
	s.nodes.with(node, func(*nodeState) {
		p := s.nodes.pagesOf(node)
		last := p.lastWrite
		if announced = last != nil && last.request == ctx.Number; announced {
			last.applied.Store(true)
			p.lastWrite, p.settled = nil, span{}
		}
	})
	return announced
}

// await waits until WRITEs have taken effect. It fails if ctx ends first.
func await(ctx context.Context, writes []*write) error {
	for _, w := range writes {
		select {
		case <-w.done:
		case <-ctx.Done():
			return proto.E(proto.Interrupted, "wait for", "an earlier write", "the caller was killed")
		}
	}
	return nil
}

// noteRead needs nodeTable.mu.
func (p *pageState) noteRead(ctx *Request, at span) {
	p.read = true
	p.spared = slices.DeleteFunc(p.spared, at.overlaps)
	p.addReader(ctx)
	if len(p.recentReads) == maxRecentReads {
		oldest, next := p.recentReads[0], &p.recentReads[1]
		next.start, next.end = min(next.start, oldest.start), max(next.end, oldest.end)
		if next.thread != oldest.thread {
			next.thread = 0
		}
		p.recentReads = slices.Delete(p.recentReads, 0, 1)
	}
	p.recentReads = append(p.recentReads, recentRead{at, ctx.Thread, ctx.Number})
}

// checkReread finds out whether a buffered WRITE's pages may have been replaced. nodeTable.mu is held.
func (p *pageState) checkReread(w *write, thread uint32) {
	for _, r := range p.recentReads {
		if r.overlaps(&w.span) && (r.thread != thread || thread == 0) {
			w.reread, w.reads, w.covered = true, append(w.reads, r.request), w.span
		}
	}
	for _, r := range p.requests { // a slow READ may have been merged
		if w.reread && r.write == nil && r.overlaps(&w.span) {
			w.reads = append(w.reads, r.number)
		}
	}
	p.recentReads = p.recentReads[:0]
}

// cover protects a direct WRITE's data, which goes to off, from later write-backs. It returns the
// earlier ones.
func (t *nodeTable) cover(r *pageRequest, off int64) (earlier []*write) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r.write.covered = spanOf(r.node, uint64(off), len(r.write.data))
	for _, other := range r.pages.requests {
		if (other.phase == phaseWriting || other.phase == phaseDeferred) && other.overlaps(&r.write.covered) {
			earlier = append(earlier, other.write)
		}
	}
	return earlier
}

// dropDirect is dropPages for a WRITE that may be asynchronous. If all turns stay taken, they may be
// waiting for its slot. A store could then undo it, so it fails.
func (f cachedFile) dropDirect(ctx *Request, stale span) error {
	if !f.dropping.TryAcquire(1) {
		f.kernel.WillBlock(ctx.Number)
		limited, cancel := context.WithTimeout(ctx, retryPatience)
		defer cancel()
		if f.dropping.Acquire(limited, 1) != nil {
			f.dropLater(stale.node)
			return errStalePages
		}
	}
	defer f.dropping.Release(1)
	f.dropPages(ctx, stale)
	return nil
}

// dropPages drops a range before the reply to a request.
func (s *Tracker) dropPages(ctx *Request, stale span) {
	s.kernel.WillBlock(ctx.Number)
	s.notify(stale.node, int64(stale.start), int64(stale.end-stale.start))
}

// dropReread drops the pages of a buffered WRITE. A partly written last page stays locked until the
// reply if it was not cached; then it has no data and needs no drop, but nothing says so. The WRITE
// therefore stops waiting when the drop is asleep and no other request can be the cause.
func (s *Tracker) dropReread(ctx *Request, w *write, at span) {
	if at.start >= at.end {
		return
	}
	whole := pageStart(at.end)
	if at.end-at.start < uint64(kernelPage) {
		whole = pageStart(at.end - 1)
	}
	if whole > at.start {
		s.dropPages(ctx, span{at.node, at.start, whole})
	}
	if whole == at.end {
		return
	}
	s.kernel.WillBlock(ctx.Number)
	// The drop may also sleep for a write-back that has yet to arrive, which must not undo the write.
	part := span{at.node, max(at.start, whole), at.end}
	s.dropUnlessLocked(part, retryPatience, func() (busy bool) {
		s.nodes.with(w.node, func(*nodeState) { busy = w.unlocked })
		return busy || slices.ContainsFunc(w.reads, s.kernel.InFlight)
	}, s.nodes.spare(part))
}

// spare protects a range of one page from write-backs, until end is called or the page is read again.
func (t *nodeTable) spare(at span) (end func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.pagesOf(at.node)
	p.spared = append(p.spared, &at)
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		p.spared = slices.DeleteFunc(p.spared, func(other *span) bool { return other == &at })
	}
}

// dropUnlessLocked drops a page that a buffered WRITE may keep locked. It stops waiting when the drop is
// asleep, unless busy says that another request can be the cause. ended follows the drop.
func (s *Tracker) dropUnlessLocked(at span, limit time.Duration, busy func() bool, ended func()) {
	limited, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	var started, dropped atomic.Bool
	go func() {
		started.Store(true)
		s.notify(at.node, int64(pageStart(at.start)), 1)
		ended()
		dropped.Store(true)
		cancel()
	}()
	s.poll(limited, func() bool {
		if !started.Load() || busy() {
			return false
		}
		sending, asleep := s.notifications(at.node)
		return sending > 0 && asleep
	})
	if !dropped.Load() {
		s.dropLater(at.node)
	}
}
