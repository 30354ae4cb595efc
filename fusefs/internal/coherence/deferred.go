package coherence

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// A write-back needs the exclusive lease, so it may have to wait for a recall. The kernel cannot drop
// its pages meanwhile, and they would lack the writes of the client that the recall serves. Dropping
// them afterwards is too late: a store that waits in fuse_page_mkwrite gets the page first, and maps it.
//
// So such a write-back is deferred: it is answered at once, the recall drops its pages, and it takes
// effect under the next lease. The kernel takes its data for written, so every request that could
// notice waits for it. A failure is reported by the next fsync or close of each handle.
//
// A drop has the kernel write back one page at a time. Those write-backs are deferred too, so that they
// wait for the servers together. Deferred pages are kept in shared memory until they are saved, and a
// successor writes them again.

const (
	// Write-backs beyond these limits keep their pages. The kernel sends those of a recall one by one, so
	// their number also bounds how long the first one waits.
	maxDeferredBytes = 4 << 20
	maxDeferred      = 256
	// maxAcquiring is how many write-backs of a file ask for its lease at once. All would wake at each
	// change of a lease, and time out together although the file makes progress.
	maxAcquiring = 8
)

var errEarlierWriteBack = proto.E(proto.IO, "write back", "mapped pages", "it failed under the previous worker, whose log has the cause")

// AllNodes selects the write-backs of all files.
const AllNodes = 0

// serveWriteBack serves a WRITE of mapped pages. prepare may outlive the request.
func (s *Tracker) serveWriteBack(ctx *Request, h *Handle, w *write, prepare func() error) error {
	room, hurry := int64(maxDeferredBytes), make(chan struct{}, 1)
	if lease := h.file.Generation(); s.leases.OwnsPages(s.Inode(w.node), lease) {
		w.lease, room = lease, room/2 // the rest is for those that have no choice
	}
	if s.deferrable.Add(w.deferredSize()) > room || ctx.Deferred == nil {
		s.deferrable.Add(-w.deferredSize())
		return s.beginWriteBack(ctx, h, w).run(ctx.Context, prepare)
	}
	w.hurry, w.data = hurry, slices.Clone(w.data)
	b, result := s.beginWriteBack(ctx, h, w), make(chan error, 1)
	b.failed = ctx.Deferred
	go func() { result <- b.run(context.Background(), prepare) }()
	s.nodes.with(w.node, func(*nodeState) {
		if w.lease == 0 && s.nodes.revoked[w.node] > 0 || w.lease != 0 && len(b.pages.notifying) > 0 {
			syncx.Notify(hurry)
		}
	})
	s.kernel.WillBlock(ctx.Number)
	var overdue <-chan time.Time
	if s.deferAfter > 0 {
		overdue = time.After(s.deferAfter)
	}
	select {
	case err := <-result:
		return err
	case <-hurry:
	case <-overdue:
	}
	if b.answerEarly() {
		return nil
	}
	return <-result
}

func (w *write) deferredSize() int64 { return int64(max(len(w.data), maxDeferredBytes/maxDeferred)) }

// pendingWriteBack is a write-back that has its place among the requests for its pages.
type pendingWriteBack struct {
	*pageRequest
	s       *Tracker
	h       *Handle
	earlier []*write
	release func() // its bases
	order   uint64 // nodeTable.clock

	failed  func()           // see Request.Deferred; nil unless it counts in Tracker.deferrable
	records []succession.Ref // of its pages, once it is deferred
}

func (s *Tracker) beginWriteBack(ctx *Request, h *Handle, w *write) *pendingWriteBack {
	b := &pendingWriteBack{s: s, h: h, release: s.bases.Hold(w.node, w.start, w.data)}
	b.pageRequest, b.earlier = s.nodes.beginPages(ctx, w.span, phaseWriting, w)
	b.order = s.nodes.clock.Add(1) // the kernel sends no other one for its pages before the reply
	return b
}

// run writes the pages and ends the write-back.
func (b *pendingWriteBack) run(ctx context.Context, prepare func() error) error {
	s, w := b.s, b.write
	err := await(ctx, b.earlier)
	if err == nil {
		err = prepare()
	}
	if w.lease == 0 && b.failed != nil {
		slots := s.nodes.acquiringSlots(b.pages)
		slots <- struct{}{}
		defer func() { <-slots }()
	}
	if err == nil {
		err = s.writeBack(ctx, b.h, b.pageRequest)
	}
	if deferred := !s.nodes.keepRequest(b.pageRequest); deferred && err != nil {
		s.log.Error("cannot write back mapped pages", "inode", s.Inode(w.node), "error", err)
		s.nodes.with(w.node, func(*nodeState) { s.noteFailure(w.node, err) })
		b.failed()
	}
	for _, r := range b.records {
		s.deferredPages.Free(r)
	}
	_ = s.endWrite(&Request{}, b.h, b.pageRequest, nil) // it needs the request only for other WRITEs
	if b.release(); b.failed != nil {
		s.deferrable.Add(-w.deferredSize())
	}
	return err
}

// answerEarly defers a write-back. It returns false if keepRequest was first, or there is no room.
func (b *pendingWriteBack) answerEarly() bool {
	s, w, table := b.s, b.write, b.s.deferredPages
	s.nodes.mu.Lock()
	defer s.nodes.mu.Unlock()
	if w.hurry == nil {
		return false
	}
	for at := 0; at < len(w.data) && table != nil; at += kernelPage {
		r := table.Reserve()
		if r == 0 {
			return false
		}
		table.Set(r, succession.DeferredOrder, s.firstOrder+b.order)
		table.Set(r, succession.DeferredOffset, w.start+uint64(at))
		table.Set(r, succession.DeferredLength, uint64(copy(table.Bytes(r, succession.DeferredBytes), w.data[at:])))
		table.Set(r, succession.Key, w.node)
		b.records = append(b.records, r)
	}
	b.phase, w.hurry, s.nodes.deferred[w] = phaseDeferred, nil, true
	return true
}

// ResumeWriteBacks takes over the deferred write-backs and failures of a predecessor. It follows
// InheritFiles. writer returns a handle that can map a node, or nil, and what precedes a write through it.
func (s *Tracker) ResumeWriteBacks(writer func(node uint64) (*Handle, func() error), failed func(node uint64)) {
	table := s.deferredPages
	byOrder := func(a, b succession.Ref) int {
		return cmp.Compare(table.Get(a, succession.DeferredOrder), table.Get(b, succession.DeferredOrder))
	}
	for _, r := range slices.SortedFunc(maps.Keys(maps.Collect(table.All())), byOrder) {
		node, length := table.Get(r, succession.Key), table.Get(r, succession.DeferredLength)
		h, prepare := writer(node)
		if h == nil || length == 0 {
			if h != nil {
				s.nodes.with(node, func(*nodeState) { s.noteFailure(node, errEarlierWriteBack) })
			}
			table.Free(r)
			continue
		}
		data := slices.Clone(table.Bytes(r, succession.DeferredBytes)[:length])
		w := &write{span: spanOf(node, table.Get(r, succession.DeferredOffset), len(data)), file: h.file, data: data, back: true, done: make(chan struct{})}
		s.deferrable.Add(w.deferredSize())
		b := s.beginWriteBack(&Request{}, h, w)
		b.failed, b.records = func() { failed(node) }, []succession.Ref{r}
		s.nodes.with(node, func(*nodeState) { b.phase, s.nodes.deferred[w] = phaseDeferred, true })
		go b.run(context.Background(), prepare)
	}
}

func (t *nodeTable) acquiringSlots(p *pageState) chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p.acquiring == nil {
		p.acquiring = make(chan struct{}, maxAcquiring)
	}
	return p.acquiring
}

// keepRequest rules out an early reply to a write-back. It returns false if there has been one.
func (t *nodeTable) keepRequest(r *pageRequest) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	r.write.hurry = nil
	return r.phase != phaseDeferred
}

// noteFailure has each open handle report the failure of a deferred write-back. nodeTable.mu is held.
func (s *Tracker) noteFailure(node uint64, err error) {
	p := s.nodes.pagesOf(node)
	if p.failure, p.failures = err, p.failures+1; p.unreported == 0 {
		p.unreported = s.deferredPages.Add(node, 0, 0, 0)
	}
}

// deferredOf returns the deferred write-backs of a node, or of AllNodes.
func (s *Tracker) deferredOf(node uint64) (writes []*write) {
	if s.deferrable.Load() == 0 {
		return nil
	}
	s.nodes.mu.Lock()
	defer s.nodes.mu.Unlock()
	for w := range s.nodes.deferred {
		if node == AllNodes || w.node == node {
			writes = append(writes, w)
		}
	}
	return writes
}

// AwaitDeferred precedes a request that must follow the write-backs which the kernel has seen end. Like
// the kernel's own wait for those, it cannot be interrupted. The caller must keep no page locked.
func (s *Tracker) AwaitDeferred(ctx *Request, node uint64) {
	if writes := s.deferredOf(node); len(writes) > 0 {
		s.kernel.WillBlock(ctx.Number)
		_ = await(context.Background(), writes)
	}
}

// DrainDeferred waits for all write-backs that have been deferred so far.
func (s *Tracker) DrainDeferred(ctx context.Context) error {
	return await(ctx, s.deferredOf(AllNodes))
}

// awaitWriteBacks follows a drop, which waits neither for deferred write-backs nor, before Linux 6.16, for
// those that the kernel began by itself.
func (s *Tracker) awaitWriteBacks(node uint64) {
	for _, r := range s.nodes.requestsIn(node, phaseWriting, phaseDeferred) {
		if r.write.back {
			<-r.write.done
		}
	}
}

// DeferredError returns the failure of a deferred write-back, once for each handle that was open then.
func (s *Tracker) DeferredError(h *Handle) (err error) {
	s.nodes.with(h.node, func(*nodeState) {
		if p := s.nodes.pagesOf(h.node); h.failures != p.failures {
			s.deferredPages.Free(p.unreported)
			h.failures, err, p.unreported = p.failures, p.failure, 0
		}
	})
	return err
}
