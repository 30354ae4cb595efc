package coherence

import (
	"context"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/fusefs/internal/mapped"
	"github.com/distrifs/distrifs/fusefs/internal/transport"
)

// The kernel sends an append in several WRITEs if it has more than maxPages pages, and each buffer of a
// direct one takes at least a page. A buffered WRITE also ends after a partial page that is not cached
// (fuse_fill_write_pages). The mount pins the lease in between so that no other client appends there.
//
// Nothing says whether a further WRITE follows. But write(2) holds the inode lock throughout. Where the
// mount cannot watch that, the pin lasts until the next append, the close or maxAppendPin.

// maxAppendPin breaks a deadlock: the next holder of the inode lock may be waiting for the recall.
const maxAppendPin = 5 * time.Second

var maxPages = transport.MaxWrite / kernelPage

// appendPin holds a lease between two WRITEs of an append. Whoever removes it from appendPins owns it.
type appendPin struct {
	handle  *Handle
	release func()
	since   time.Time // of the first WRITE
}

// MayBePart reports whether another client could append between a WRITE and the others of its call, which
// only a known append prevents.
func (s *Tracker) MayBePart(ctx *Request, in *fuse.WriteIn, size int) bool {
	_, pinned := s.appendPins.Load(in.NodeId)
	at := spanOf(in.NodeId, in.Offset, size)
	return pinned || !s.leases.Private(s.Inode(at.node)) && s.file(at.node).mayContinue(ctx, at, in.WriteFlags&fuse.WRITE_LOCKOWNER == 0)
}

// mayContinue reports whether a further WRITE of the same call may follow. It counts the call's buffers only
// if another client has the file open, because that reads /proc.
func (f cachedFile) mayContinue(ctx *Request, at span, buffered bool) bool {
	size := int(at.end - at.start)
	switch {
	case size > transport.MaxWrite-kernelPage:
		return true
	case buffered:
		return at.start != pageStart(at.start) && at.end == pageStart(at.end)
	}
	return size >= maxPages && !f.leases.Private(f.Inode(f.node)) && 2*f.threads.Buffers(ctx.Thread)+size/kernelPage >= maxPages
}

// append serves a WRITE that appends.
func (f cachedFile) append(ctx *Request, h *Handle, r *pageRequest) (n int, err error) {
	w, data := r.write, r.write.data
	if ctx.Discards {
		data = nil
	}
	found := func(end int64) {
		// The kernel has copied buffered bytes to where it takes the file to end. They show there if
		// they fill a page, or if the page was read before.
		misplaced := w.buffered && uint64(end) != w.start && (len(w.data) >= kernelPage || f.nodes.wasRead(w.node))
		if w.reread = w.reread || misplaced; misplaced || !w.buffered {
			f.nodes.coverAppend(r, end)
		}
	}
	pin, continues := appendPin{handle: h, since: f.now()}, f.mayContinue(ctx, w.span, w.buffered)
	if last, ok := f.appendPins.LoadAndDelete(w.node); ok {
		pin.release, pin.since = last.(*appendPin).release, last.(*appendPin).since
	} else if !continues {
		return h.file.AppendContext(ctx.Context, data, found)
	} else if pin.release, err = h.file.PinLease(ctx.Context); err != nil {
		return 0, err
	}
	// A pin can also pass to the next call, so its age is limited: the master ends a session that ignores a recall.
	if n, err = h.file.AppendPinned(ctx.Context, data, found); err != nil || !continues || f.now().Sub(pin.since) > maxReplyWait {
		pin.release()
	} else {
		f.keepPin(&pin)
	}
	return n, err
}

// coverAppend is cover for a WRITE that cannot wait for the earlier write-backs. They have only padding in
// its range.
func (t *nodeTable) coverAppend(r *pageRequest, off int64) {
	earlier := t.cover(r, off)
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, w := range earlier {
		w.spares = append(w.spares, mapped.Range{Start: r.write.covered.start, End: r.write.covered.end})
	}
}

// keepPin releases a pin when the call has returned, unless another WRITE has taken it.
func (f cachedFile) keepPin(pin *appendPin) {
	f.appendPins.Store(f.node, pin)
	var unlocked <-chan struct{}
	if !f.weakExpiry {
		unlocked = f.whenUnlocked()
	}
	go func() {
		if waitFor(context.Background(), unlocked, maxAppendPin); f.appendPins.CompareAndDelete(f.node, pin) {
			pin.release()
		}
	}()
}

// unpin releases the pin of a handle, or with nil any.
func (f cachedFile) unpin(h *Handle) {
	if pin, ok := f.appendPins.Load(f.node); ok && (h == nil || pin.(*appendPin).handle == h) && f.appendPins.CompareAndDelete(f.node, pin) {
		pin.(*appendPin).release()
	}
}

// wasRead tells whether the kernel has ever read pages of a node.
func (t *nodeTable) wasRead(id uint64) (was bool) {
	t.with(id, func(n *nodeState) { was = n.pages != nil && n.pages.read })
	return was
}
