package coherence

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math"
	"slices"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/mapped"
	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/internal/waits"
)

// pageState describes a file's page cache. It is guarded by nodeTable.mu.
type pageState struct {
	handles     int
	readers     int  // open handles that read through the page cache
	buffering   int  // those that write through it
	mappable    int  // those with O_RDWR
	appending   int  // with O_APPEND
	used        bool // the kernel has been given pages
	read        bool // some of them by a READ
	mapped      bool // some are known to be mapped
	requests    []*pageRequest
	recentReads []recentRead
	spared      []*span // finished writes that a page may lack; see dropReread
	growth      *growth // in progress; may be nil
	lastAppend  appendBy
	mtime       kernelMtime
	writers     uint64 // the opens and releases of writable handles so far
	truncation  uint64 // the request; see AppendOffset

	// See users.go, tails.go and cuts.go.
	users      []*user
	announced  bool             // all readers are among the users
	announcing int              // for so many more replies
	cached     map[*Handle]bool // the readers, which may splice unannounced
	turns      turns
	spliced    bool // some never announce themselves
	tails      []tail
	extending  int    // WRITEs that are clearing tails
	wroteAt    uint64 // the clock at the last WRITE
	cut        *cut   // may be nil
	growthGap  span   // see cropWriteBack
	unraised   uint64 // see raiseForRead

	// See shortread.go.
	notifying   []*notification
	settled     span
	settledAt   uint64     // nodeTable.bumps then
	queries     []*Request // the requests in progress that ask for the size
	lastWrite   *reply     // the last WRITE, until a READ has waited for it; may be nil
	lastEnd     uint64     // the size that its thread raises the kernel's to
	writer      uint32     // the thread that has last announced a buffered write
	refresher   uint32     // the one whose descriptor the helper has last used
	short       *shortRead // changes of the size wait for it; may be nil
	truncator   *reply     // to the last local truncation; may be nil
	truncatedAt uint64     // the clock after it
	unread      []*span    // the read-aheads that have failed since the truncation
	exposure    exposure

	// See mappings.go and deferred.go.
	acquiring  chan struct{} // slots; see maxAcquiring
	writeBacks uint64        // so far
	failure    error         // of the last deferred one that failed
	failures   uint64
	unreported succession.Ref // tells a successor that no handle has reported it
	ownedAt    uint64         // writeBacks when a READ last took the exclusive lease
	readShared bool           // see ownPages

	// Pages without a lease may exist while dropped is less than stale.
	stale, dropped uint64

	// The clock when a request last brought pages, and when the last complete drop began.
	filledAt, emptiedAt uint64
}

// isEmpty reports whether the kernel has no pages, apart from those of requests in progress.
func (p *pageState) isEmpty() bool { return p.filledAt <= p.emptiedAt }

func (n *nodeState) inPageCache() bool {
	return n.pages != nil && (n.pages.used || n.pages.readers > 0)
}

func (n *nodeState) isOpen() bool { return n.pages != nil && n.pages.handles > 0 }

// span is a range of a node.
type span struct{ node, start, end uint64 }

func spanOf(node, off uint64, size int) span { return span{node, off, off + uint64(size)} }

func (s *span) overlaps(other *span) bool { return s.start < other.end && other.start < s.end }

// pageRequest is a request in progress that concerns the page cache. One for attributes has an
// empty span.
type pageRequest struct {
	span
	number   uint64
	pages    *pageState
	phase    pagePhase
	write    *write        // nil for a READ
	admitted chan struct{} // closed when it stops being held

	// When a READ began to fetch its data: the clock, and the size that the kernel may have had.
	admittedAt, expected uint64

	// outdated reports whether a READ that has found the end should fetch its data again.
	outdated func(end uint64) bool
}

func (r *pageRequest) locksPages() bool { return r.end > r.start && r.phase < phaseDirect }

type pagePhase int

const (
	phaseQueued   pagePhase = iota // a READ that may wait for WRITEs or the session; it has no data yet
	phaseHeld                      // a READ that waits for a recall; it has no data yet
	phaseReading                   // a READ that may wait for servers
	phaseReplying                  // a READ that has its data
	phaseWriting                   // a WRITE, which may wait for the exclusive lease
	phaseDirect                    // a WRITE that bypasses the page cache, or has taken effect
	phaseDeferred                  // a write-back that has been answered, but has yet to take effect
)

// pagesOf needs t.mu.
func (t *nodeTable) pagesOf(id uint64) *pageState {
	n := t.get(id)
	if n.pages == nil {
		n.pages = &pageState{}
	}
	return n.pages
}

// hasPages tells whether the kernel may have pages of a node.
func (t *nodeTable) hasPages(id uint64) (has bool) {
	t.with(id, func(n *nodeState) { has = n.pages != nil && n.pages.used })
	return has
}

// beginPages registers a request, and returns the WRITEs in its range that it must wait for. A READ
// would cache the data from before them. A write-back reads, merges and writes, and nothing may come
// in between; other direct WRITEs run in parallel.
func (t *nodeTable) beginPages(ctx *Request, at span, phase pagePhase, w *write) (r *pageRequest, earlier []*write) {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.pagesOf(at.node)
	r = &pageRequest{span: at, number: ctx.Number, pages: p, phase: phase, write: w}
	for _, other := range p.requests {
		w.noteBeside(other)
		other.write.noteBeside(r)
		switch o := other.write; {
		case o == nil:
		case w != nil && w.back && o.covered.overlaps(&at):
			earlier, w.spares = append(earlier, o), append(w.spares, mapped.Range{Start: o.covered.start, End: o.covered.end})
		case other.overlaps(&at) && (w == nil || other.phase != phaseDirect):
			earlier = append(earlier, o)
		}
	}
	if w == nil && r.locksPages() {
		p.noteRead(ctx, at)
	} else if phase == phaseWriting && !w.back {
		p.checkReread(w, ctx.Thread)
	} else if phase == phaseWriting {
		p.writeBacks, w.earlier = p.writeBacks+1, earlier
		for _, s := range p.spared {
			if s.overlaps(&at) {
				w.spares = append(w.spares, mapped.Range{Start: s.start, End: s.end})
			}
		}
	}
	n := t.nodes[at.node]
	if w != nil && !w.back && n.isOpen() && n.mayEndInPage() {
		if w.gap = (span{w.node, n.likelySize, w.end}); p.growthGap.end > 0 { // which may have yet to take effect
			w.gap.start = min(w.gap.start, p.growthGap.start)
		}
	}
	p.mtime.count(r, n.maxSize)
	p.used, p.requests = p.used || r.locksPages(), append(p.requests, r)
	return r, earlier
}

func (t *nodeTable) endPages(r *pageRequest) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r.pages.requests = slices.DeleteFunc(r.pages.requests, func(other *pageRequest) bool { return other == r })
	if w := r.write; w != nil {
		if w.earlier = nil; w.held {
			r.pages.extending--
		}
	}
	if r.end > r.start {
		r.pages.filledAt = t.clock.Add(1)
	}
	if r.pages.short.endedBy(r) {
		r.pages.short = nil
	}
}

func (t *nodeTable) setPhase(r *pageRequest, phase pagePhase) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r.phase = phase
}

// admit lets a READ fetch its data, once no recall holds it back.
func (t *nodeTable) admit(ctx context.Context, r *pageRequest) error {
	t.mu.Lock()
	if t.revoked[r.node] == 0 || r.pages.short.repeatedBy(r) { // a recall waits for that
		r.phase = phaseReading
		t.mu.Unlock()
		return nil
	}
	r.phase, r.admitted = phaseHeld, make(chan struct{})
	t.mu.Unlock()
	defer waits.Begin(ctx, waits.LeaseReturn).End()
	select {
	case <-r.admitted:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Read serves a READ. At the end of the file it may return io.EOF with the bytes before it.
func (s *Tracker) Read(ctx *Request, h *Handle, in *fuse.ReadIn, buf []byte) (int, error) {
	if in.ReadFlags&fuse.READ_LOCKOWNER != 0 { // only direct reads name a lock owner
		if !h.bypasses { // the call goes on in the page cache if this ends below the kernel's size
			s.nodes.with(in.NodeId, func(n *nodeState) { n.pages.addReader(ctx) })
		}
		s.AwaitDeferred(ctx, in.NodeId)
		return s.file(in.NodeId).readDirect(ctx, h, buf, int64(in.Offset))
	}
	r, earlier := s.nodes.beginPages(ctx, spanOf(in.NodeId, in.Offset, len(buf)), phaseQueued, nil)
	defer s.nodes.endPages(r)
	if h.bypasses {
		s.nodes.with(r.node, func(*nodeState) { r.pages.mapped = true })
	}
	if err := await(ctx, earlier); err != nil {
		return 0, err
	}
	for attempt := 0; ; attempt++ {
		n, lease, err := s.fetch(ctx, h, r, buf)
		switch {
		case err != nil:
			return 0, err
		case n < len(buf) && s.nodes.truncating(r.node), // the kernel would ignore the short count
			attempt < maxFetches && s.nodes.mayBeCutOff(r.node, buf[:n], r.admittedAt):
			s.nodes.setPhase(r, phaseQueued)
			s.poll(ctx, func() bool { return !s.nodes.truncating(r.node) })
			err = ctx.Err()
		case !s.endFetch(h, r, lease):
			s.nodes.setPhase(r, phaseQueued)
		case !s.recordBases(r, buf, n, lease, attempt):
			s.nodes.setPhase(r, phaseQueued)
			err = s.ownPages(ctx, r)
		default:
			r.outdated = func(end uint64) bool {
				return attempt < maxFetches && (h.file.Generation() != lease || h.file.Attr().Size > end)
			}
			if err = s.finishRead(ctx, h, r, n, lease); err != errFetchAgain {
				return n, err
			}
			s.nodes.setPhase(r, phaseQueued)
			err = nil
		}
		if err != nil {
			return 0, err
		}
	}
}

// readDirect serves a READ that bypasses the page cache.
func (f cachedFile) readDirect(ctx *Request, h *Handle, buf []byte, off int64) (n int, err error) {
	for attempt, since := 0, ctx.began; ; attempt, since = attempt+1, f.nodes.clock.Load() {
		if n, err = h.file.ReadAtContext(ctx.Context, buf, off); attempt == maxFetches || !f.nodes.mayBeCutOff(f.node, buf[:n], since) {
			return n, err
		}
		f.kernel.WillBlock(ctx.Number)
		f.poll(ctx, func() bool { return !f.nodes.truncating(f.node) })
	}
}

// mayBeCutOff reports whether data that was read since a clock may have zeros in place of what a local truncation
// has removed. The client keeps the old size until the master has answered.
func (t *nodeTable) mayBeCutOff(node uint64, data []byte, since uint64) (may bool) {
	t.with(node, func(n *nodeState) { may = n.truncations > 0 || n.pages != nil && n.pages.truncatedAt > since })
	return may && bytes.IndexByte(data, 0) >= 0
}

// fetch reads the data of pages, and returns the lease that covers them.
func (s *Tracker) fetch(ctx *Request, h *Handle, r *pageRequest, buf []byte) (n int, lease client.LeaseGeneration, err error) {
	if lease, err = s.leaseRead(ctx, r); err == nil {
		err = s.saveWrites(ctx, r, len(buf))
	}
	if err == nil {
		n, err = h.file.ReadWithin(ctx.Context, buf, int64(r.start), s.readWindow)
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return n, lease, err
}

// leaseRead admits a READ and gets its lease. It waits while the session recovers: a mapping could show a
// page without a lease after another client's write, before dropLater has removed it.
func (s *Tracker) leaseRead(ctx *Request, r *pageRequest) (client.LeaseGeneration, error) {
	for {
		if err := s.nodes.admit(ctx, r); err != nil {
			return 0, err
		}
		s.nodes.with(r.node, func(n *nodeState) { r.admittedAt, r.expected = s.nodes.clock.Add(1), n.maxSize })
		lease, recovered, err := s.leases.LeasePages(ctx.Context, s.Inode(r.node))
		if recovered == nil {
			return lease, err
		}
		s.nodes.setPhase(r, phaseQueued) // so that no recall waits for it
		if err := recovered(ctx.Context); err != nil {
			return 0, err
		}
	}
}

// endFetch reports whether a READ's lease has lasted through its fetch. If not, a pass may have skipped its
// pages, so it must fetch again. From now on a pass waits for it.
func (s *Tracker) endFetch(h *Handle, r *pageRequest, lease client.LeaseGeneration) bool {
	s.nodes.setPhase(r, phaseReplying)
	return h.file.Generation() == lease
}

func (s *Tracker) finishRead(ctx *Request, h *Handle, r *pageRequest, n int, lease client.LeaseGeneration) error {
	s.file(r.node).raiseForRead(ctx, h, r.pages)
	if end := r.start + uint64(n); end < r.end {
		s.file(r.node).noteSplice(ctx, h)
		if err := s.reachedEnd(ctx, r, end); err != nil {
			return err
		}
	}
	if lease == 0 || h.file.Generation() != lease {
		s.dropLater(r.node)
	} else if r.start+uint64(n) == r.end {
		s.growForMapping(ctx, h, r)
	}
	return nil
}

// notify invalidates a node's attributes and a range of its pages; see Kernel.
func (s *Tracker) notify(node uint64, off, length int64) fuse.Status {
	dropped := span{node: node}
	if off >= 0 {
		dropped = span{node, uint64(off), math.MaxUint64}
		if length > 0 {
			dropped.end = uint64(off + length)
		}
	}
	var sent *notification
	s.afterShortReads(node, nil, func(n *nodeState) { sent = s.nodes.beginNotification(n) })
	defer s.nodes.endNotification(sent, dropped)
	return s.kernel.InodeNotify(node, off, length)
}

// dropLater drops a node's pages in the background, for a caller that keeps some of them locked.
// Until then no attributes are reported, which keeps read(2) away from the pages.
func (s *Tracker) dropLater(node uint64) {
	s.nodes.with(node, func(n *nodeState) {
		if s.nodes.pagesOf(node).stale++; n.pages.used {
			s.nodes.stale[node] = true
		}
	})
	s.notifier.drop(node)
}

// dropAll drops a node's pages. It waits for the requests that keep them locked.
func (s *Tracker) dropAll(node uint64) {
	var p *pageState
	var stale uint64
	s.nodes.with(node, func(*nodeState) {
		p = s.nodes.pagesOf(node)
		stale = p.stale
	})
	defer s.beginDrop(node)()
	s.notify(node, 0, 0)
	if p != nil {
		s.nodes.with(node, func(*nodeState) {
			if p.dropped = max(p.dropped, stale); p.dropped == p.stale {
				delete(s.nodes.stale, node)
			}
		})
	}
}
