package coherence

import (
	"context"
	"slices"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
)

// A write-back needs the exclusive lease, so it may have to wait for a recall. The kernel cannot drop
// its pages meanwhile, and they would lack the writes of the client that the recall serves. Dropping
// them afterwards is too late: a store that waits in fuse_page_mkwrite gets the page first, and maps it.
//
// So such a write-back is deferred: it is answered at once, the recall drops its pages, and it takes
// effect under the next lease. The kernel takes its data for written, so every request that could
// notice waits for it. A failure is reported by the next fsync or close of each handle.

const (
	// Write-backs beyond these limits keep their pages. The kernel sends those of a recall one by one, so
	// their number also bounds how long the first one waits.
	maxDeferredBytes = 4 << 20
	maxDeferred      = 256
	// maxAcquiring is how many write-backs of a file ask for its lease at once. All would wake at each
	// change of a lease, and time out together although the file makes progress.
	maxAcquiring = 8
)

// AllNodes selects the write-backs of all files.
const AllNodes = 0

// serveWriteBack serves a WRITE of mapped pages. prepare may outlive the request.
func (s *Tracker) serveWriteBack(ctx *Request, h *Handle, w *write, prepare, finish func() error) error {
	hurry, size := make(chan struct{}, 1), int64(max(len(w.data), maxDeferredBytes/maxDeferred))
	if s.deferrable.Add(size) <= maxDeferredBytes && ctx.Defer != nil {
		w.hurry = hurry
	}
	lease := h.file.Generation()
	owned := s.leases.OwnsPages(s.Inode(w.node), lease)
	if owned {
		w.lease = lease
	}
	release := s.bases.Hold(w.node, w.start, w.data)
	r, earlier := s.nodes.beginPages(ctx, w.span, phaseWriting, w)
	end := func() {
		s.endWrite(&Request{}, h, r) // it needs the request only for other WRITEs
		release()
		s.deferrable.Add(-size)
	}
	if w.hurry == nil || owned && len(earlier) == 0 {
		defer end()
		s.nodes.keepRequest(r)
		s.deferrable.Add(-size)
		size = 0
		if err := await(ctx, earlier); err != nil {
			return err
		}
		if err := prepare(); err != nil {
			return err
		}
		return s.writeBack(ctx.Context, h, r, finish)
	}
	if !owned && s.nodes.isRevoked(w.node) {
		syncx.Notify(hurry)
	}
	return s.writeBackOrDefer(ctx, h, r, earlier, hurry, prepare, finish, end)
}

// writeBackOrDefer writes pages back in a goroutine that can outlive their request, and calls end.
func (s *Tracker) writeBackOrDefer(ctx *Request, h *Handle, r *pageRequest, earlier []*write, hurry <-chan struct{}, prepare, finish func() error, end func()) error {
	w, result := r.write, make(chan error, 1)
	w.data = slices.Clone(w.data)
	var done func() // set before the write-back is deferred
	go func() {
		err := prepare()
		awaitFully(earlier)
		if w.lease == 0 {
			slots := s.nodes.acquiringSlots(r.pages)
			slots <- struct{}{}
			defer func() { <-slots }()
		}
		if err == nil {
			err = s.writeBack(context.Background(), h, r, func() error {
				if s.nodes.keepRequest(r) {
					return finish()
				}
				return nil
			})
		}
		if !s.nodes.keepRequest(r) {
			s.noteFailure(r, err)
			done()
		}
		end()
		result <- err
	}()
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
	if done = ctx.Defer(); s.nodes.deferWrite(r) {
		return nil
	}
	done()
	return <-result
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

// deferWrite precedes an early reply. It returns false if keepRequest was first.
func (t *nodeTable) deferWrite(r *pageRequest) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r.write.hurry == nil {
		return false
	}
	r.phase, r.write.hurry, t.deferred[r.write] = phaseDeferred, nil, true
	return true
}

func (s *Tracker) noteFailure(r *pageRequest, err error) {
	if err == nil {
		return
	}
	s.log.Error("cannot write back mapped pages", "inode", s.Inode(r.node), "error", err)
	s.nodes.mu.Lock()
	defer s.nodes.mu.Unlock()
	r.pages.failure = err
	r.pages.failures++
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
		awaitFully(writes)
	}
}

// DrainDeferred waits for all write-backs that have been deferred so far.
func (s *Tracker) DrainDeferred(ctx context.Context) error {
	return await(ctx, s.deferredOf(AllNodes))
}

func awaitFully(writes []*write) {
	for _, w := range writes {
		<-w.done
	}
}

// DeferredError returns the failure of a deferred write-back, once for each handle that was open then.
func (s *Tracker) DeferredError(h *Handle) (err error) {
	s.nodes.with(h.node, func(*nodeState) {
		if p := s.nodes.pagesOf(h.node); h.failures != p.failures {
			h.failures, err = p.failures, p.failure
		}
	})
	return err
}
