package fusefs

import (
	"context"
	"sync"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// New files are written past the page cache. What a write leaves there is of no use: the next read finds that
// the file has another mtime, and drops it (fuse_change_attributes of Linux). And to find pages for it is
// a quarter of all that a large write costs. The price: FUSE has one flag for both ways, so reads of that
// handle are not cached either. Mappings are, and so are reads of other handles.
//
// The kernel drops the pages of a range before it sends a WRITE that bypasses them, but holds no lock on them:
// a mapping may have the old bytes read in again before the WRITE has come into effect. Such a page is
// dropped before the WRITE is answered; if it was stored to, it is written back with the WRITE's bytes.

// bypassFrom is the minor version of FUSE in Linux 6.16. From then on to drop a page waits until it is written back.
const bypassFrom = 44

// bypassSuits tells whether a file that is made with these flags is better written past the page cache. Not
// one of mkstemp(3), which is there to be read back; appends and O_DIRECT have their own rules (fillOpen).
func bypassSuits(flags uint32) bool {
	mode := flags & unix.O_ACCMODE
	return flags&(unix.O_APPEND|unix.O_DIRECT) == 0 && (mode == unix.O_WRONLY || mode == unix.O_RDWR && flags&unix.O_EXCL == 0)
}

// bypasses are the nodes that have handles which bypass the page cache.
type bypasses struct {
	mu    sync.Mutex
	nodes map[uint64]*bypassed
}

type bypassed struct {
	handles int
	paged   bool             // pages have been read
	writes  map[*span][]byte // under way, while there may be pages with older bytes
}

// open notes a handle until close is called.
func (b *bypasses) open(node uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.nodes == nil {
		b.nodes = map[uint64]*bypassed{}
	}
	if b.nodes[node] == nil {
		b.nodes[node] = &bypassed{}
	}
	b.nodes[node].handles++
}

func (b *bypasses) close(node uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.nodes[node].handles--; b.nodes[node].handles == 0 {
		delete(b.nodes, node)
	}
}

// pageIn is called before pages of a node are read.
func (b *bypasses) pageIn(node uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if n := b.nodes[node]; n != nil && !n.paged {
		n.paged, n.writes = true, map[*span][]byte{}
	}
}

// cover has the bytes of a WRITE put into pages that are written back, until uncover is called.
// That is nil if there are no pages.
func (b *bypasses) cover(at *span, data []byte) (uncover func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	n := b.nodes[at.node]
	if !n.paged {
		return nil
	}
	n.writes[at] = data
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		delete(n.writes, at)
	}
}

// mend puts the bytes of the WRITEs under way into pages that are being written back.
func (b *bypasses) mend(at *span, pages []byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	n := b.nodes[at.node]
	if n == nil {
		return
	}
	for write, data := range n.writes {
		if write.overlaps(at) {
			from := max(write.start, at.start)
			copy(pages[from-at.start:], data[from-write.start:])
		}
	}
}

// beginWrite puts a WRITE in order with what the kernel does to the pages of its range. end is called when it has
// come into effect, before it is answered. covers: data is needed until then.
func (s *fileSystem) beginWrite(ctx context.Context, h *fileHandle, in *fuse.WriteIn, data []byte) (end func(), covers bool) {
	at := spanOf(in.NodeId, in.Offset, len(data))
	ended := s.writing.begin(in, len(data)) // READs wait from now on
	if in.WriteFlags&fuse.WRITE_CACHE != 0 {
		s.bypasses.mend(&at, data)
		return func() { ended() }, false // a page that is written back was not dropped
	}
	var uncover func()
	if h.bypasses && in.Flags&unix.O_APPEND == 0 {
		uncover = s.bypasses.cover(&at, data)
	}
	if uncover == nil {
		return func() { s.dropPages(in.Unique, ended()) }, false
	}
	await(ctx, s.writing.writtenBack(&at)) // they were not mended
	return func() {
		ended()
		s.dropPages(in.Unique, at)
		uncover()
	}, true
}

// dropPages has the kernel forget a range before a request is answered.
func (s *fileSystem) dropPages(request uint64, stale span) {
	if stale.start < stale.end {
		s.waits(request)
		s.kernel.InodeNotify(stale.node, int64(stale.start), int64(stale.end-stale.start))
	}
}
