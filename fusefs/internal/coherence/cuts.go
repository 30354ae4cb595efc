package coherence

import (
	"bytes"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// A thread that applies a new size zeroes the last page beyond it, and discards the later ones: it cuts
// the file. It does so any time later, and mostly without the inode lock (fuse_change_attributes). So
// each such reply leaves a tail, and one that nobody could wait for is cancelled (proxy.go).
//
// A buffered write leaves its bytes in an unlocked page until the mount reads the WRITE, so a late cut
// would store zeros. Applying attributes also clears S_NOSEC, which makes the next buffered write ask for
// the file's capabilities before it copies anything. That request waits for the cut. A write that was past
// this point is refused with EINTR if it has a zero where the cut goes.

var errCut = proto.E(proto.Interrupted, "write", "", "another client resized the file during the write")

// cut is the zeroing of the rest of a page, which no write has waited for yet.
type cut struct {
	size   uint64
	thread uint32
}

// mayResize reports whether a reply with attributes may change the size of a file that the kernel has. It
// may have ignored an earlier reply with the same size, or not have applied that yet.
func (n *nodeState) mayResize(attr *client.Attr) bool {
	returning := n.isOpen() && attr.Size != n.size // a write may not have raised it yet
	return (n.isNewSize(attr.Size) || returning || n.doubted != 0) && attr.Mode&unix.S_IFMT == unix.S_IFREG && n.access != access{}
}

// mayCut is mayResize for a given reply. Only as a cutter does a hidden caller keep growths from overtaking one
// that is certain.
func (t *nodeTable) mayCut(ctx *Request, n *nodeState, attr *client.Attr) bool {
	return n.mayResize(attr) || ctx.certain && n.isOpen() && !t.threads.Visible(ctx.Thread)
}

func (n *nodeState) isNewSize(size uint64) bool {
	return size != max(n.size, n.written) || size != n.maxSize
}

// report records the attributes of a reply, and returns whether they are cacheable.
func (s *Tracker) report(ctx *Request, node uint64, attr *client.Attr) (cacheable bool) {
	returned := ctx.Returned
	if s.hidden(ctx) {
		returned = s.file(node).restrainHidden(ctx, attr)
	}
	if ctx.sizeOnly && !ctx.locked {
		s.file(node).admitReader(ctx, attr.Size)
	}
	cacheable, cutter, cancel := s.nodes.report(ctx, node, attr)
	if cancel {
		s.notify(node, -1, 0)
	}
	if cutter != nil && returned != nil {
		s.followed.Add(1)
		go func() {
			defer s.followed.Add(-1)
			cutter.follow(returned)
		}()
	} else if cutter != nil && s.hidden(ctx) {
		cutter.done.Store(true)
	}
	return cacheable
}

// noteUser records the thread that a reply with attributes goes to. It returns the thread if that may cut
// the file, or asks for the reply to be cancelled. t.mu is held.
func (t *nodeTable) noteUser(ctx *Request, id uint64, attr *client.Attr) (cutter *user, cancel bool) {
	n := t.nodes[id]
	if !t.mayCut(ctx, n, attr) {
		if n.isOpen() && n.pages.readers > 0 && ctx.Thread != 0 {
			n.pages.addUser(ctx, false)
		}
		return nil, false
	}
	p := t.pagesOf(id)
	_, revealsTail := p.tailBelow(attr.Size)
	revealsTail = revealsTail && !ctx.refreshes
	needsSize := ctx.sizeOnly || ctx.refreshes || ctx.Returned != nil
	besideWrite := p.wroteAt > ctx.began || p.mayRiseBeyond(attr.Size) || p.buffersWrite() || n.keepsReadersOut() && attr.Size < n.likelySize && !needsSize
	overtakes := attr.Size < n.likelySize && n.certain != nil && !n.certain.applied.Load()
	if cancel = n.isOpen() && n.truncations == 0 && !ctx.certain && (revealsTail || overtakes || n.access == accessOf(attr) && (besideWrite || attr.Change < n.change)); cancel {
		if ctx.Thread != 0 {
			p.addUser(ctx, false)
		}
		return nil, true
	}
	if n.truncations > 0 && ctx.locked { // the kernel applies that, and nothing else meanwhile
		n.doubted = 0
	} else if n.isNewSize(attr.Size) && n.notifiedAt <= ctx.began {
		n.doubted = max(n.doubted, n.maxSize, attr.Size)
	}
	// Zeros beside a local truncation are as on ext4, and that holds the inode lock.
	zeros := attr.Size != pageStart(attr.Size) && n.truncations == 0
	if n.addTail(tail{attr.Size, t.clock.Add(1), zeros}); zeros && attr.Size != n.maxSize && n.notifiedAt <= ctx.began {
		p.cut = &cut{attr.Size, ctx.Thread}
	}
	return p.addUser(ctx, true), false
}

// mayRiseBeyond reports whether the thread of the last WRITE may yet give the kernel a larger size.
func (p *pageState) mayRiseBeyond(size uint64) bool { return p.lastWrite != nil && p.lastEnd > size }

// buffersWrite reports whether a buffered WRITE is in progress.
func (p *pageState) buffersWrite() bool {
	return slices.ContainsFunc(p.requests, func(r *pageRequest) bool { return r.write != nil && r.write.buffered })
}

// BeforeBufferedWrite precedes the reply to the GETXATTR that may announce a buffered write. Later writes
// come unannounced.
func (s *Tracker) BeforeBufferedWrite(ctx *Request, node uint64) {
	var pending *cut
	cutting := false
	defer s.file(node).awaitWritersTurn(ctx)()
	s.poll(ctx, func() (announced bool) {
		announced = true
		s.nodes.with(node, func(n *nodeState) {
			if cutting = n.isOpen() && n.pages.buffering > 0; cutting {
				pending, announced = n.pages.cut, n.mayWriteUnannounced() || n.pages.growth == nil // which expects no write
			}
			if n.noSec = n.noSec || announced; cutting {
				n.pages.writer = ctx.Thread
			}
		})
		if !announced {
			s.kernel.WillBlock(ctx.Number)
		}
		return announced
	})
	ctx.locked = true
	s.HoldsLock(ctx, node)
	if cutting { // the write would make the kernel ignore a short count
		s.afterShortReads(node, nil, func(*nodeState) {})
	}
	if !cutting || s.file(node).awaitUsers(ctx, false, waitOnPage) != nil {
		return
	}
	s.nodes.with(node, func(n *nodeState) {
		if n.pages.cut == pending {
			n.pages.cut = nil
		}
	})
}

// checkUncut fails a buffered WRITE whose bytes a cut may have zeroed.
func (t *nodeTable) checkUncut(ctx *Request, w *write) (err error) {
	t.with(w.node, func(n *nodeState) {
		c := t.pagesOf(w.node).cut
		if c == nil || c.thread == ctx.Thread && c.thread != 0 {
			return
		}
		from, to := max(w.start, c.size), min(w.end, pageStart(c.size)+uint64(kernelPage))
		if from < to && bytes.IndexByte(w.data[from-w.start:to-w.start], 0) >= 0 {
			n.pages.cut, err = nil, errCut
		}
	})
	return err
}
