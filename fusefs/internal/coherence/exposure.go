package coherence

import "time"

// A direct write raises the kernel's size to its end, even if another client has truncated the file before or
// since. Its thread first drops its pages, so a READ of one of them can neither wait for that nor lower the size.
//
// So read(2) and such a write take turns: the write waits for the readers, and later readers for its thread. A
// page fault cannot be held back, but a mapping shows the padding anyway. Its READ therefore exposes the page:
// it succeeds while nobody copies from the file, and read(2) waits until the page is dropped again.

// exposure is guarded by nodeTable.mu.
type exposure struct {
	checking int       // READs that look for readers
	stale    uint64    // pageState.stale after the last one that found none
	excludes bool      // readers wait for pageState.lastWrite
	held     int       // readers that wait for these, or for a change of the size
	heldAt   time.Time // since when some have
}

// readerPatience is how long writes may go on while a reader waits. Each change of turns costs a millisecond.
const readerPatience = 10 * time.Millisecond

// writerPatience is how long a reader waits for a write's thread. That only prevents errors, and the reader may be
// an lseek that has the inode's lock.
const writerPatience = time.Second

// isExposed reports whether a read(2) that began now could find a padded page below the kernel's size.
func (p *pageState) isExposed() bool {
	return p.readers > 0 && (p.exposure.checking > 0 || p.dropped < p.exposure.stale)
}

// isWritersTurn reports whether such a read could meet a write that has yet to raise the size.
func (p *pageState) isWritersTurn() bool {
	return p.readers > 0 && p.exposure.excludes && p.lastWrite != nil
}

// isMoved reports whether a direct WRITE is an append that has gone to a lower offset than the kernel's.
func (w *write) isMoved() bool { return !w.buffered && w.covered.end > 0 && w.covered.end < w.end }

// beginTurn decides whether a WRITE takes a turn, and lets the waiting readers go first. A file of whole pages
// needs none, because it has no padding.
func (f cachedFile) beginTurn(ctx *Request, r *pageRequest) {
	w := r.write
	f.nodes.with(f.node, func(*nodeState) {
		w.excludes = !w.buffered && r.pages.readers > 0 && (w.gap.start < w.gap.end || w.isMoved())
	})
	if !w.excludes {
		return
	}
	f.withdrawWrite(ctx, f.node)
	f.pollBriefly(ctx, func() (gone bool) {
		f.nodes.with(f.node, func(*nodeState) {
			gone = r.pages.exposure.held == 0 || !w.isMoved() && f.now().Sub(r.pages.exposure.heldAt) < readerPatience
		})
		return gone
	})
}

// whenReturned is whenUnlocked for a WRITE that readers wait for. Otherwise it returns nil.
func (f cachedFile) whenReturned(last *reply) (unlocked <-chan struct{}) {
	f.nodes.with(f.node, func(n *nodeState) {
		if last.unlocked == nil && n.pages.exposure.excludes && (!f.weakExpiry || !f.threads.Visible(last.thread)) {
			last.unlocked = f.whenUnlocked()
		}
		unlocked = last.unlocked
	})
	return unlocked
}

// expose reports whether a READ may succeed although the kernel's size may exceed the end that it has found.
func (f cachedFile) expose(ctx *Request, r *pageRequest, end uint64) (exposed bool) {
	p := r.pages
	f.nodes.with(f.node, func(*nodeState) {
		p.exposure.checking++
		exposed = !p.spliced && f.threads.Visible(ctx.Thread) // those would begin unannounced
	})
	if exposed {
		f.searchUsers(false)
		exposed = f.awaitCopiers(ctx) == nil
	}
	f.nodes.with(f.node, func(n *nodeState) {
		if p.exposure.checking--; exposed {
			p.exposure.stale = p.stale + 1
			n.noteSize(end)
			n.expectSize(min(n.likelySize, end)) // the count may take effect, and a write-back then zeroes from there
			n.addTail(tail{end, r.admittedAt, true})
			f.nodes.cancelReplies(n)
		}
	})
	if exposed {
		f.dropLater(f.node)
	}
	return exposed
}
