package coherence

import (
	"context"
	"sync"
	"time"
)

// Appends normally bypass the page cache. They cannot if fcntl set O_APPEND, or if the descriptor
// may be mapped and the kernel lacks FUSE_DIRECT_IO_ALLOW_MMAP. The kernel then ends a WRITE after
// a partial page that it has not cached, and sends the rest in a second one (fuse_fill_write_pages).
// The mount pins the lease in between so that no other client appends there.
//
// Nothing says whether a second WRITE follows. But write(2) holds the inode lock throughout. Where the
// mount cannot watch that, the pin lasts until the next append, the close or maxAppendPin.

// maxAppendPin breaks a deadlock: the next holder of the inode lock may be waiting for the recall.
const maxAppendPin = 5 * time.Second

// appendPin holds a lease between the WRITEs of one append. release may be called repeatedly.
type appendPin struct {
	handle  *Handle
	release func()
}

// appendBuffered serves a WRITE that appends through the page cache.
func (s *Tracker) appendBuffered(ctx context.Context, h *Handle, r *pageRequest) (int, error) {
	w := r.write
	found := func(end int64) {
		// The kernel has copied the bytes to where it takes the file to end. They show there if
		// they fill a page, or if the page was read before.
		if uint64(end) != w.start && (len(w.data) >= kernelPage || s.nodes.wasRead(w.node)) {
			s.nodes.cover(r, end)
			w.reread = true
		}
	}
	splits := w.start != pageStart(w.start) && w.end == pageStart(w.end)
	if pin, ok := s.appendPins.LoadAndDelete(w.node); ok && splits { // a second half starts a page
		pin.(*appendPin).release()
	} else if ok {
		defer pin.(*appendPin).release()
		return h.file.AppendPinned(ctx, w.data, found)
	}
	if !splits {
		return h.file.AppendContext(ctx, w.data, found)
	}
	release, err := h.file.PinLease(ctx)
	if err != nil {
		return 0, err
	}
	pin := &appendPin{h, sync.OnceFunc(release)}
	s.appendPins.Store(w.node, pin)
	if s.weakExpiry {
		time.AfterFunc(maxAppendPin, func() { s.unpin(pin) })
	} else {
		go func() {
			defer time.AfterFunc(maxAppendPin, pin.release).Stop()
			<-s.file(w.node).whenUnlocked()
			s.unpin(pin)
		}()
	}
	return h.file.AppendPinned(ctx, w.data, found)
}

func (s *Tracker) unpin(pin *appendPin) {
	s.appendPins.CompareAndDelete(pin.handle.node, pin)
	pin.release()
}

// wasRead tells whether the kernel has ever read pages of a node.
func (t *nodeTable) wasRead(id uint64) (was bool) {
	t.with(id, func(n *nodeState) { was = n.pages != nil && n.pages.read })
	return was
}
