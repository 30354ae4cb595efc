package coherence

import (
	"context"
	"errors"
	"io"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/mapped"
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
	if !s.bases.Fill(r.node, r.start, buf, lease, owned) && !s.fillShared(r, buf, lease) {
		if attempt < maxOwnAttempts {
			return false
		}
		s.bases.Fill(r.node, r.start, buf, lease, true)
		s.dropLater(r.node)
	}
	s.noteDirtiable(r.node, owned)
	return true
}

// ownPages takes the exclusive lease for a READ, which saves the memory for copies. If another client has
// the file open and nothing was stored since the last time, READs leave that lease alone until a store.
func (s *Tracker) ownPages(ctx *Request, r *pageRequest) error {
	err := s.leases.OwnPages(ctx.Context, s.Inode(r.node))
	p, private := r.pages, s.leases.Private(s.Inode(r.node))
	s.nodes.with(r.node, func(*nodeState) { p.readShared, p.ownedAt = !private && p.ownedAt == p.writeBacks, p.writeBacks })
	return err
}

// fillShared copies a READ's pages to overflow memory, if ownPages has chosen that.
func (s *Tracker) fillShared(r *pageRequest, buf []byte, lease client.LeaseGeneration) (ok bool) {
	s.nodes.with(r.node, func(*nodeState) { ok = r.pages.readShared && r.pages.ownedAt == r.pages.writeBacks })
	return ok && s.bases.FillShared(r.node, r.start, buf, lease)
}

// recordWrite records the bases of a buffered WRITE's pages. end follows the write.
func (s *Tracker) recordWrite(ctx context.Context, r *pageRequest) (end func(), err error) {
	w := r.write
	w.copied = true
	if !s.bases.Writable(w.node) {
		return func() {}, nil
	}
	for _, part := range w.partialPages() {
		if err := s.renewBase(ctx, w, pageStart(part.start)); err != nil {
			return nil, err
		}
	}
	w.lease = w.file.Generation()
	record := mapped.Write{Off: w.start, Data: w.data, Lease: w.lease, Reread: w.reread}
	record.Waits = s.nodes.isRevoked(w.node) || !s.leases.OwnsPages(s.Inode(w.node), w.lease)
	r.pages.saving.Lock()
	defer r.pages.saving.Unlock()
	w.copied = s.bases.Wrote(w.node, record)
	// saveBases may copy a partly written page before the file has the write, so that part is recorded
	// again afterwards. By then the file may have taken the request's buffer.
	var again []mapped.Write
	for _, part := range w.partialPages() {
		if s.bases.Unsaved(w.node, mapped.Range{Start: part.start, End: part.end}).End > 0 {
			data := slices.Clone(w.data[part.start-w.start : part.end-w.start])
			again = append(again, mapped.Write{Off: part.start, Data: data, Reread: w.reread})
		}
	}
	return func() {
		r.pages.saving.Lock()
		defer r.pages.saving.Unlock()
		for _, part := range again {
			s.bases.Wrote(w.node, part)
		}
	}, nil
}

// partialPages returns the parts of a range that fill no page.
func (s *span) partialPages() []span {
	whole := min(pageStart(s.start+uint64(kernelPage)-1), s.end)
	parts := []span{{s.node, s.start, whole}, {s.node, max(whole, pageStart(s.end)), s.end}}
	return slices.DeleteFunc(parts, func(part span) bool { return part.start == part.end })
}

// renewBase precedes a partial write, which voids a page's checksum. If the page is older than the lease,
// as after a restart, nothing could show afterwards that no other client has changed it.
func (s *Tracker) renewBase(ctx context.Context, w *write, off uint64) error {
	for attempt := 0; attempt < maxOwnAttempts && s.bases.NeedsRenewal(w.node, off, w.file.Generation()); attempt++ {
		if err := s.leases.OwnPages(ctx, s.Inode(w.node)); err != nil {
			return err
		}
		if page, lease := s.readLeased(ctx, w.node, w.file, mapped.Range{Start: off, End: off + uint64(kernelPage)}); lease != 0 {
			s.bases.Renew(w.node, off, page, lease)
			break
		}
	}
	return nil
}

// saveBases gives copies to the pages of the WRITEs that outlast a recall. The lease still holds, so
// the file has their bases. A page for which that fails keeps its checksum.
func (s *Tracker) saveBases(ctx context.Context, node uint64) {
	if !s.bases.Writable(node) {
		return
	}
	for _, r := range s.nodes.requestsIn(node, phaseWriting, phaseDeferred) {
		w := r.write
		at := mapped.Range{Start: w.start, End: w.end}
		if !w.back { // its other pages are gone
			at.Start = w.lastPage().start
		}
		r.pages.saving.Lock()
		if at = s.bases.Unsaved(node, at); at.End > 0 {
			if current, lease := s.readLeased(ctx, node, w.file, at); lease != 0 {
				s.bases.Save(node, at.Start, current, lease)
			}
		}
		r.pages.saving.Unlock()
	}
}

// readLeased reads whole pages under the exclusive lease. If it cannot, the lease is 0.
func (s *Tracker) readLeased(ctx context.Context, node uint64, file File, at mapped.Range) ([]byte, client.LeaseGeneration) {
	lease, data := file.Generation(), make([]byte, at.End-at.Start)
	if !s.leases.OwnsPages(s.Inode(node), lease) {
		return nil, 0
	}
	n, err := file.ReadAtContext(ctx, data, int64(at.Start))
	if err != nil && !errors.Is(err, io.EOF) || file.Generation() != lease {
		return nil, 0
	}
	clear(data[n:])
	return data, lease
}

// RenewBases precedes a handover, when no request is in progress. It computes the checksums that partial
// writes have voided, because the successor has no lease to vouch for those pages.
func (s *Tracker) RenewBases(ctx context.Context, h *Handle) error {
	if h.flags&unix.O_ACCMODE != unix.O_RDWR {
		return nil
	}
	for _, off := range s.bases.Unknown(h.node, h.file.Generation()) {
		if page, lease := s.readLeased(ctx, h.node, h.file, mapped.Range{Start: off, End: off + uint64(kernelPage)}); lease != 0 {
			s.bases.WroteBack(h.node, off, page, page)
		} else if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return nil
}

// CopyBases follows RenewBases, and reports whether the handover may go ahead. A successor writes
// pages back only after other clients have had the lease, so those of a shared file need copies.
func (s *Tracker) CopyBases(ctx context.Context, h *Handle) bool {
	if h.flags&unix.O_ACCMODE != unix.O_RDWR || s.leases.CacheTTL() > 0 || s.leases.Private(s.Inode(h.node)) {
		return true
	}
	exposed, fit := s.bases.PrepareExport(h.node)
	if fit {
		for _, at := range exposed {
			if current, lease := s.readLeased(ctx, h.node, h.file, at); lease != 0 {
				s.bases.Save(h.node, at.Start, current, lease)
			}
		}
		exposed, _ = s.bases.PrepareExport(h.node)
	}
	return len(exposed) == 0
}

// keepsBases reports whether the kernel may keep the pages of a buffered WRITE that has taken effect.
func (s *Tracker) keepsBases(h *Handle, w *write) bool {
	if !s.bases.Writable(w.node) {
		return true
	}
	lease := h.file.Generation()
	owned := s.leases.OwnsPages(s.Inode(w.node), lease)
	s.noteDirtiable(w.node, owned)
	return owned && lease == w.lease || w.copied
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
				n.pages.mtime.refill, n.pages.mtime.credit = 0, 0
			}
		})
	}
}

// writeBack writes pages that were changed through a mapping. finish runs before their bases change,
// so that a successor that repeats the request still finds the stores.
func (s *Tracker) writeBack(ctx context.Context, h *Handle, r *pageRequest, finish func() error) error {
	w := r.write
	off, conflict := int64(w.start), false
	var inFile []byte
	err := h.file.MergeMappedAt(ctx, off, func(lease client.LeaseGeneration) ([]byte, error) {
		s.leases.OwnsPages(s.Inode(w.node), lease) // others must not see only some of the stores
		if len(w.spares) == 0 && !s.bases.NeedMerge(w.node, w.start, w.data, lease) {
			inFile = w.data
			return inFile, nil
		}
		current := make([]byte, len(w.data))
		n, err := h.file.ReadAtContext(ctx, current, off)
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, err
		}
		conflict = s.bases.Merge(w.node, w.start, w.data, current[:n], lease, w.spares)
		inFile = current[:n]
		return inFile, nil
	})
	if err == nil && !s.leases.Private(s.Inode(w.node)) {
		s.nodes.with(w.node, func(*nodeState) { s.nodes.buffered[w.node] = s.nodes.clock.Add(1) })
	}
	if err == nil {
		err = finish()
	}
	if err == nil && !conflict {
		r.pages.saving.Lock()
		s.bases.WroteBack(w.node, w.start, w.data, inFile)
		r.pages.saving.Unlock()
	} else if err == nil {
		err = proto.Ref{Inode: s.Inode(w.node)}.E(proto.IO, "write back mapped pages of", "the mount crashed, or its session expired and another client has changed them")
	}
	return err
}

// Zeroed precedes the reply to a FALLOCATE that zeroes a range.
func (s *Tracker) Zeroed(node, off, length uint64) {
	s.bases.Zeroed(node, off, off+length, true)
	s.nodes.revealMtime(node)
}
