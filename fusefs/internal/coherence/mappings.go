package coherence

import (
	"context"
	"errors"
	"io"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// Stores to a shared mapping reach the mount only when the kernel writes their pages back, and the
// mount can force that only by dropping the pages. Package mapped keeps them from undoing other
// clients' writes. The next holder of a lock sees them by one of two rules:
//
//   - An exclusive lease under which pages may be dirty is never downgraded (Leases.OwnsPages), so
//     any other client's access writes them back.
//   - Other such pages are dropped before a lock is released, on whatever file.
//
// A mount that dies answers no recall. So the second rule also applies under an exclusive lease if
// another client has the file open, and the unlock waits until the chunkservers have the pages.

// maxOwnAttempts is for a file whose exclusive lease cannot be had, or kept for one READ.
const maxOwnAttempts = 16

// recordBases records the bases of a READ's pages, of which n bytes are data. It fails if they need
// the exclusive lease.
func (s *Tracker) recordBases(r *pageRequest, buf []byte, n int, lease client.LeaseGeneration, attempt int) bool {
	if !s.bases.Writable(r.node) {
		return true
	}
	owned := s.leases.OwnsPages(s.Inode(r.node), lease)
	clear(buf[n:])
	if !s.bases.Fill(r.node, r.start, buf, lease, owned) {
		if attempt < maxOwnAttempts {
			return false
		}
		s.bases.Fill(r.node, r.start, buf, lease, true)
		s.dropLater(r.node)
	}
	s.noteDirtiable(r.node, owned)
	return true
}

// keepsBases reports whether the kernel may keep the pages of a buffered WRITE that has taken effect.
func (s *Tracker) keepsBases(h *Handle, w *write) bool {
	if !s.bases.Writable(w.node) {
		return true
	}
	owned := s.leases.OwnsPages(s.Inode(w.node), h.file.Generation())
	s.noteDirtiable(w.node, owned)
	return owned || w.copied
}

func (s *Tracker) noteDirtiable(node uint64, owned bool) {
	if !owned || !s.leases.Private(s.Inode(node)) {
		s.nodes.with(node, func(*nodeState) { s.nodes.unowned[node] = s.nodes.clock.Add(1) })
	}
	if s.bases.Overflows() {
		s.notifier.drop(node)
	}
}

// beginDrop is called before all pages of a node are dropped, and completed after that.
func (s *Tracker) beginDrop(node uint64) (completed func()) {
	freeBases, began := s.bases.BeginDrop(node), s.nodes.clock.Load()
	return func() {
		freeBases()
		s.nodes.with(node, func(n *nodeState) {
			if s.nodes.unowned[node] <= began {
				delete(s.nodes.unowned, node)
			}
			if n.pages != nil {
				n.pages.emptiedAt = max(n.pages.emptiedAt, began)
			}
		})
	}
}

// writeBack writes pages that were changed through a mapping. finish runs before their bases change,
// so that a successor that repeats the request still finds the stores.
func (s *Tracker) writeBack(ctx context.Context, h *Handle, w *write, finish func() error) (int, error) {
	off, conflict := int64(w.start), false
	err := h.file.MergeMappedAt(ctx, off, func(lease client.LeaseGeneration) ([]byte, error) {
		s.leases.OwnsPages(s.Inode(w.node), lease) // others must not see only some of the stores
		if len(w.spares) == 0 && !s.bases.NeedMerge(w.node, w.start, w.data, lease) {
			return w.data, nil
		}
		current := make([]byte, len(w.data))
		n, err := h.file.ReadAtContext(ctx, current, off)
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, err
		}
		conflict = s.bases.Merge(w.node, w.start, w.data, current[:n], lease, w.spares)
		return current[:n], nil
	})
	if err == nil && !s.leases.Private(s.Inode(w.node)) {
		s.nodes.with(w.node, func(*nodeState) { s.nodes.buffered[w.node] = s.nodes.clock.Add(1) })
	}
	if err == nil {
		err = finish()
	}
	if err == nil && !conflict {
		s.bases.WroteBack(w.node, w.start, w.data)
	} else if err == nil {
		err = proto.E(proto.IO, "write back mapped pages of", "inode "+s.Inode(w.node).String(), "the mount crashed, or its session expired and another client has changed them")
	}
	return len(w.data), err
}

// Zeroed precedes the reply to a FALLOCATE that zeroes a range.
func (s *Tracker) Zeroed(node, off, length uint64) { s.bases.Zeroed(node, off, off+length, true) }
