package fusefs

import (
	"slices"
	"sync"

	"golang.org/x/sys/unix"
)

// New files are written past the page cache. What a write leaves there is of no use: the next read finds that
// the file has another mtime, and drops it (fuse_change_attributes of Linux). And to find pages for it is
// a quarter of all that a large write costs. The price: FUSE has one flag for both ways, so reads of that
// handle are not cached either. Mappings are, and so are reads of other handles. Handles with O_APPEND or
// O_DIRECT bypass the cache, too (fillOpen).
//
// The kernel drops the pages of a range before it sends a WRITE that bypasses them, but holds no lock on them:
// a mapping may have the old bytes read in again before the WRITE has come into effect. Such a page is
// dropped before the WRITE is answered; if it was stored to, it is written back with the WRITE's bytes.

// bypassSuits tells whether a file that is made with these flags is better written past the page cache. Not
// one of mkstemp(3), which is there to be read back.
func bypassSuits(flags uint32) bool {
	mode := flags & unix.O_ACCMODE
	return mode == unix.O_WRONLY || mode == unix.O_RDWR && flags&unix.O_EXCL == 0
}

// bypasses are the covered WRITEs of each node, the oldest first.
type bypasses struct {
	mu    sync.Mutex
	nodes map[uint64][]*writeSpan
}

// cover has the bytes of a WRITE, which go to off, put into pages that are written back, until uncover is called.
func (b *bypasses) cover(w *writeSpan, off int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.nodes == nil {
		b.nodes = map[uint64][]*writeSpan{}
	}
	w.covered = spanOf(w.node, uint64(off), len(w.data))
	b.nodes[w.node] = append(b.nodes[w.node], w)
}

func (b *bypasses) uncover(w *writeSpan) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.nodes[w.node] = slices.DeleteFunc(b.nodes[w.node], func(other *writeSpan) bool { return other == w })
	if len(b.nodes[w.node]) == 0 {
		delete(b.nodes, w.node)
	}
}

// mend puts the bytes of the WRITEs under way into pages that are being written back.
func (b *bypasses) mend(pages *writeSpan) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, w := range b.nodes[pages.node] {
		if pages.overlaps(&w.covered) {
			from := max(w.covered.start, pages.start)
			copy(pages.data[from-pages.start:], w.data[from-w.covered.start:])
		}
	}
}

// endWrite is called when a WRITE has come into effect, before it is answered: no page with older bytes stays.
func (s *fileSystem) endWrite(request uint64, w *writeSpan) {
	s.writing.end(w)
	switch {
	case w.back: // a page that is written back was not dropped
	case w.covered != span{}:
		if s.nodes.hasPages(w.node) {
			s.dropPages(request, w.covered)
		}
		s.bypasses.uncover(w)
	case w.reread:
		s.dropReread(request, w.span)
	case w.overtaken != span{}:
		s.dropPages(request, w.overtaken)
	}
}

// maxDropping WRITEs may wait for pages. An asynchronous one has one of the kernel's places for requests in the
// background. To read a page or write it back takes one, too: if they had all, they would wait for ever.
// Each also blocks a thread, and the kernel grants an unprivileged mount fewer slots than it asks for.
const maxDropping = 96

// dropPages has the kernel forget a range before a request is answered; beyond maxDropping, soon after.
func (s *fileSystem) dropPages(request uint64, stale span) {
	defer s.dropping.Add(-1)
	if s.dropping.Add(1) > maxDropping {
		s.dropLater(stale.node)
		return
	}
	s.waits(request)
	s.notify(stale.node, int64(stale.start), int64(stale.end-stale.start))
}
