package coherence

import (
	"bytes"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/proto"
)

// A thread that applies a new size zeroes the last page beyond it: it cuts the page. It does so
// without the inode lock and any time later (fuse_change_attributes). A buffered write leaves its
// bytes in an unlocked page until the mount reads the WRITE, so a late cut would store zeros.
//
// Applying attributes also clears S_NOSEC, which makes the next buffered write ask for the file's
// capabilities before it copies anything. That request waits for the cut. A write that was past
// this point is refused with EINTR if it has a zero where the cut goes, and so is one that cannot
// wait because the thread is not visible.

var errCut = proto.E(proto.Interrupted, "write", "", "another client resized the file during the write")

// maxCutters bounds the replies that are remembered for one change of size.
const maxCutters = 64

// cut is the zeroing of the rest of a page, which no write has waited for yet.
type cut struct {
	size   uint64
	thread uint32
	hidden bool // no write can wait for the thread
	passed bool // by a write, whose end cancels the reply unless the kernel has applied it
}

// noteCutter records a reply that may be the first to bring the kernel a new size. t.mu is held.
func (t *nodeTable) noteCutter(ctx *Request, id uint64, attr *client.Attr) {
	n := t.nodes[id]
	// A local truncation holds the inode lock, and a new inode has no size to change.
	cuts := attr.Size != n.maxSize && attr.Size != pageStart(attr.Size) && attr.Mode&unix.S_IFMT == unix.S_IFREG &&
		n.notifiedAt <= ctx.began && n.truncations == 0 && n.access != access{}
	if !cuts && !n.inPageCache() {
		return
	}
	p := t.pagesOf(id)
	if cuts {
		p.cut = &cut{size: attr.Size, thread: ctx.Thread, hidden: !t.threads.Visible(ctx.Thread) && p.readers > 0}
	}
	if cuts || attr.Size < n.maxSize || len(p.cutters) > 0 {
		p.addCutter(ctx.Thread, ctx.Number)
	}
}

// awaitCutters waits for the threads that would zero a page beyond an earlier size. It returns
// false if it gave up on one.
func (s *Tracker) awaitCutters(ctx *Request, node uint64) bool {
	all, _ := s.awaitCuttersOrYield(ctx, node, false)
	return all
}

// awaitCuttersOrYield is awaitCutters, but a leased request yields to a recall if a thread waits for a
// page. That page may be another mount's, and wait for the same recall.
func (s *Tracker) awaitCuttersOrYield(ctx *Request, node uint64, leased bool) (all, yielded bool) {
	var replies []*reply
	s.nodes.with(node, func(*nodeState) { replies = slices.Clone(s.nodes.pagesOf(node).cutters) })
	all = true
	for _, r := range replies {
		if r.thread != ctx.Thread && s.threads.Visible(r.thread) {
			s.poll(ctx, func() bool { return !s.kernel.InFlight(r.request) })
			first := s.threads.Activity(r.thread)
			all = s.poll(ctx, func() bool {
				now := s.threads.Activity(r.thread)
				if leased && now.WaitsForPage() != procfs.No {
					s.nodes.with(node, func(*nodeState) { yielded = s.nodes.revoked[node] > 0 })
				}
				return yielded || now.ProgressedSince(first) == procfs.Yes && now.WaitsForPage() == procfs.No
			}) && all
		}
		if yielded {
			return false, true
		}
		s.nodes.with(node, func(*nodeState) {
			p := s.nodes.pagesOf(node)
			p.cutters = slices.DeleteFunc(p.cutters, func(other *reply) bool { return other == r })
		})
	}
	return all, false
}

// awaitCut holds back a write that has locked no page until a pending cut is over. A direct write
// waits only for the sake of readers, who would see the zeros below the new size.
func (s *Tracker) awaitCut(ctx *Request, node uint64, direct bool) {
	var pending *cut
	s.nodes.with(node, func(n *nodeState) {
		if !direct || n.inPageCache() {
			pending = n.pendingCut()
		}
	})
	if pending == nil || !s.awaitCutters(ctx, node) {
		return
	}
	s.nodes.with(node, func(n *nodeState) {
		if n.pendingCut() == pending && (pending.passed || !pending.hidden) {
			n.pages.cut = nil
		}
	})
}

// checkUncut fails a buffered WRITE whose bytes a cut may have zeroed.
func (t *nodeTable) checkUncut(ctx *Request, w *write) (err error) {
	t.with(w.node, func(n *nodeState) {
		c := n.pendingCut()
		if c == nil || c.passed || c.thread == ctx.Thread && c.thread != 0 {
			return
		}
		from, to := max(w.start, c.size), min(w.end, pageStart(c.size)+uint64(kernelPage))
		if from >= to {
			return
		}
		// A hidden cut may be long over, so only a write that it can have zeroed entirely is refused.
		if zeros := bytes.Count(w.data[from-w.start:to-w.start], []byte{0}); zeros == int(to-from) || zeros > 0 && !c.hidden {
			c.passed, err = true, errCut
		}
	})
	return err
}

func (n *nodeState) pendingCut() *cut {
	if n.pages == nil {
		return nil
	}
	return n.pages.cut
}

// addCutter replaces the reply that a thread got earlier. nodeTable.mu is held.
func (p *pageState) addCutter(thread uint32, request uint64) {
	p.cutters = slices.DeleteFunc(p.cutters, func(r *reply) bool { return r.thread == thread })
	if len(p.cutters) < maxCutters {
		p.cutters = append(p.cutters, &reply{thread: thread, request: request})
	}
}
