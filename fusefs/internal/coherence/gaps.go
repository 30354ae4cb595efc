package coherence

import (
	"cmp"
	"slices"
)

// Since Linux 7.3, a buffered write that starts beyond the kernel's size zeroes the cached pages up to
// its offset, although another client may have appended there (fuse_perform_write). Between reading the
// size and zeroing, the thread may be descheduled or wait for a page. The WRITE drops those pages, and
// until then no reader may learn of a size that covers them.
//
// The first write after new attributes announces itself (cuts.go), and the size does not grow between
// that request and the WRITE. Later ones do not, so growth by another client also waits for the threads
// that have written before: once before the size is raised, and once after, for those that have just begun.

// maxWriters bounds the threads that are remembered for one file.
const maxWriters = 16

// writer is a thread and its last buffered WRITE.
type writer struct {
	thread  uint32
	request uint64
}

// BeforeBufferedWrite precedes the reply to the GETXATTR that may announce a buffered write.
func (s *Tracker) BeforeBufferedWrite(ctx *Request, node uint64) {
	s.awaitCut(ctx, node, false)
	s.poll(ctx, func() (announced bool) {
		announced = true
		s.nodes.with(node, func(n *nodeState) {
			if announced = !n.inPageCache() || len(n.pages.growths) == 0; announced && n.inPageCache() {
				n.pages.addCutter(ctx.Thread, ctx.Number)
				n.pages.grownFrom = 0
			}
		})
		return announced
	})
}

// addWriter remembers a thread whose next write may come unannounced. nodeTable.mu is held.
func (p *pageState) addWriter(ctx *Request) {
	p.writers = slices.DeleteFunc(p.writers, func(w writer) bool { return w.thread == ctx.Thread })
	p.writers = append(slices.Delete(p.writers, 0, max(0, len(p.writers)+1-maxWriters)), writer{ctx.Thread, ctx.Number})
}

// expectWriters makes the next awaitCutters wait for the threads that have written, and reports whether
// there are any.
func (t *nodeTable) expectWriters(node uint64) (some bool) {
	t.with(node, func(*nodeState) {
		p := t.pagesOf(node)
		for _, w := range p.writers {
			if i := slices.IndexFunc(p.cutters, func(r *reply) bool { return r.thread == w.thread }); i >= 0 {
				w.request = p.cutters[i].request
			}
			p.addCutter(w.thread, w.request) // anew, because an earlier wait may be about to remove it
		}
		some = len(p.writers) > 0
	})
	return some
}

// repairGap handles a buffered WRITE that starts beyond the size that the kernel may have
// had. It returns the range to drop afterwards, and keeps its zeros from being written back.
func (s *Tracker) repairGap(ctx *Request, h *Handle, off uint64) (gap span) {
	certain := false
	s.nodes.with(h.node, func(n *nodeState) {
		p := s.nodes.pagesOf(h.node)
		if size := cmp.Or(p.grownFrom, n.maxSize); off > size && p.used {
			gap, certain = span{h.node, size, off}, size == n.maxSize
		}
		p.addCutter(ctx.Thread, ctx.Number)
		p.addWriter(ctx)
		p.grownFrom = 0
	})
	if gap == (span{}) || h.file.Attr().Size <= gap.start {
		return span{}
	}
	if certain {
		s.bases.Zeroed(h.node, gap.start, min(gap.end, pageStart(gap.start+uint64(kernelPage)-1)), false)
	}
	return gap
}
