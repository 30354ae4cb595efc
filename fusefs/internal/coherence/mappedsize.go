package coherence

import (
	"slices"
	"sync/atomic"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
)

// A fault beyond the kernel's size raises SIGBUS without a request. But a program such as LMDB learns
// of new data from the file's header, which the recall has dropped. So that READ raises the size.
//
// Unlike fitPages it can neither drop pages nor wait for threads, which may need the pages that it keeps
// locked. It therefore acts only if no page has old padding and no thread is about to zero one. It leaves
// nodeState.size alone, so that read(2) still goes through fitPages.

// growthNotice is a size that a READ has given the kernel.
type growthNotice struct {
	size  uint64
	lease client.LeaseGeneration
}

// growForMapping precedes the reply to a READ whose pages a lease covers.
func (s *Tracker) growForMapping(ctx *Request, h *Handle, r *pageRequest, lease client.LeaseGeneration) {
	attr, p := h.file.Attr(), r.pages
	notice := growthNotice{attr.Size, lease}
	var g *growth
	var threads []writer
	s.nodes.with(r.node, func(n *nodeState) {
		if p.grownFor == notice || !n.growsTo(ctx, &attr) || pageStart(attr.Size-1) < max(n.size, n.written, r.end) {
			return
		}
		threads = slices.Clone(p.writers)
		for _, c := range p.cutters {
			threads = append(threads, writer{c.thread, c.request})
		}
		// A writer that seems idle may have zeroed the rest of a partial page, and queued its WRITE.
		partial := n.size != pageStart(n.size) || n.maxSize != pageStart(n.maxSize)
		if p.dropped == p.stale && p.short == nil && (len(threads) == 0 || !partial) &&
			!slices.ContainsFunc(p.requests, func(other *pageRequest) bool { return other.write != nil }) {
			g = &growth{size: attr.Size, since: s.nodes.clock.Add(1)}
			p.growths = append(p.growths, g)
		}
	})
	if g == nil {
		return
	}
	defer s.nodes.with(r.node, func(*nodeState) { p.endGrowth(g) })
	busy := func(w writer) bool {
		return w.thread != ctx.Thread && (s.kernel.InFlight(w.request) || s.threads.Activity(w.thread).Idle() != procfs.Yes)
	}
	if s.leases.CacheTTL() > 0 || slices.ContainsFunc(threads, busy) {
		return
	}
	s.kernel.WillBlock(ctx.Number)
	s.awaitUnapplied(ctx, r.node)
	// The extension may then wait for a page, which waits for a recall, which waits for this READ.
	var done atomic.Bool
	request := &Request{began: ctx.began}
	go func() {
		s.extend(request, &attr, g)
		done.Store(true)
	}()
	s.poll(ctx, func() bool {
		sent := false
		s.nodes.with(r.node, func(*nodeState) { sent = g.sent })
		_, asleep := s.notifications(r.node)
		return done.Load() || sent && asleep
	})
	s.nodes.with(r.node, func(*nodeState) {
		if g.size = 0; g.sent { // the size is void once the lease may end
			p.grownFor = notice
		}
	})
}
