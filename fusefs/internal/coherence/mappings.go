package coherence

import (
	"context"
	"errors"
	"io"
	"slices"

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
// another client has the file open.
//
// A write-back ends only when the servers have its pages, because the kernel then forgets the stores.

// maxOwnAttempts is for a file whose exclusive lease cannot be had, or kept for one READ.
const maxOwnAttempts = 16

// saveWrites precedes a READ for a mapping whose pages will get only checksums. Those must be of bytes that
// the servers have: if a crash or an expiry took an earlier write, its pages would seem changed by others.
func (s *Tracker) saveWrites(ctx *Request, r *pageRequest, size int) error {
	isMapped := false
	s.nodes.with(r.node, func(*nodeState) { isMapped = r.pages.mapped })
	if !isMapped || !s.bases.Crowded(r.node, size) {
		return nil
	}
	return s.leases.WriteBack(ctx.Context, s.Inode(r.node))
}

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
		if err := s.renewBase(ctx, w.node, w.file, part.start, w.data[part.start-w.start:part.end-w.start]); err != nil {
			return nil, err
		}
	}
	w.lease = w.file.Generation()
	record := mapped.Write{Off: w.start, Data: w.data, Lease: w.lease, Reread: w.reread}
	record.Waits = s.nodes.isRevoked(w.node) || !s.leases.OwnsPages(s.Inode(w.node), w.lease)
	defer s.lockBases(w.node)()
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
		defer s.lockBases(w.node)()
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

// renewBase precedes a write to a part of a page, and gives it a new base if it has only a checksum.
func (s *Tracker) renewBase(ctx context.Context, node uint64, file File, off uint64, part []byte) error {
	at := mapped.Range{Start: pageStart(off), End: pageStart(off) + uint64(kernelPage)}
	for attempt := 0; attempt < maxOwnAttempts && s.bases.NeedsRenewal(node, off); attempt++ {
		if err := s.leases.OwnPages(ctx, s.Inode(node)); err != nil {
			return err
		}
		if page, lease := s.readLeased(ctx, node, file, at); lease != 0 {
			s.bases.Renew(node, off, part, page, lease)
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
		unlock := s.lockBases(node)
		if at = s.bases.Unsaved(node, at); at.End > 0 {
			if current, lease := s.readLeased(ctx, node, w.file, at); lease != 0 {
				s.bases.Save(node, at.Start, current, lease)
			}
		}
		unlock()
	}
}

// lockBases orders saveBases against the writes that change a file's bases.
func (s *Tracker) lockBases(node uint64) (unlock func()) {
	unlock, _ = s.saving.Lock(context.Background(), node) // fails only when its context ends
	return unlock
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
				n.pages.emptiedAt, n.pages.unread = max(n.pages.emptiedAt, began), nil
				n.pages.mtime.refill, n.pages.mtime.credit = 0, 0
			}
		})
	}
}

// writeBack writes pages that were changed through a mapping. Their bases change only afterwards, so
// that a successor that repeats it still finds the stores.
func (s *Tracker) writeBack(ctx context.Context, h *Handle, r *pageRequest) error {
	w := r.write
	off := int64(w.start)
	var inFile []byte
	var conflicts []uint64
	spares := func() (all []mapped.Range) { // an append adds its range before its data
		s.nodes.with(w.node, func(*nodeState) { all = w.spares })
		return all
	}
	err := h.file.MergeMappedAt(ctx, off, func(lease client.LeaseGeneration) ([]byte, error) {
		s.leases.OwnsPages(s.Inode(w.node), lease) // others must not see only some of the stores
		// The kernel's size may be too large, and its padding must not extend the file.
		if w.end <= h.file.Attr().Size && len(spares()) == 0 && !s.bases.NeedMerge(w.node, w.start, w.data, lease) {
			inFile, conflicts = w.data, nil
			return inFile, nil
		}
		current := make([]byte, len(w.data))
		n, err := h.file.ReadAtContext(ctx, current, off)
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, err
		}
		conflicts = s.bases.Merge(w.node, w.start, w.data, current[:n], lease, spares())
		inFile = current[:n]
		return inFile, nil
	})
	if err != nil {
		return err
	}
	unlock := s.lockBases(w.node)
	s.file(w.node).zeroedBeyond(w.end)
	s.bases.WroteBack(w.node, w.start, w.data, inFile, conflicts)
	unlock()
	if len(conflicts) > 0 && !s.file(w.node).replaces(ctx, conflicts) {
		return proto.Ref{Inode: s.Inode(w.node)}.E(proto.IO, "write back mapped pages of", "another client changed them while this mount had lost its lease")
	}
	return nil
}

// replaces reports whether a buffered write in progress replaces all these pages. It creates them before it
// sends its WRITE, so a write-back can arrive first and meet the bases of earlier pages.
func (f cachedFile) replaces(ctx context.Context, pages []uint64) (all bool) {
	limited, cancel := context.WithTimeout(ctx, 5*lockPatience)
	defer cancel()
	possible := false
	f.nodes.with(f.node, func(n *nodeState) { possible = n.mayWriteUnannounced() })
	f.poll(limited, func() bool {
		all = slices.ContainsFunc(f.nodes.requestsIn(f.node, phaseWriting), func(r *pageRequest) bool {
			return r.write.buffered && r.start <= pages[0] && slices.Max(pages)+uint64(kernelPage) <= r.end
		})
		return all || !possible
	})
	return all
}

// Zeroed precedes the reply to a FALLOCATE that has zeroed a range.
func (s *Tracker) Zeroed(ctx *Request, h *Handle, off, length uint64) {
	for _, part := range (&span{h.node, off, off + length}).partialPages() {
		_ = s.renewBase(ctx.Context, h.node, h.file, part.start, nil) // with the old checksum, a merge fails
	}
	s.bases.Zeroed(h.node, off, off+length)
	s.nodes.revealMtime(h.node)
}

// zeroedBeyond records that the kernel may have zeroed the rest of a page, which is no store.
func (f cachedFile) zeroedBeyond(size uint64) { f.zeroed(size, pageStart(size+uint64(kernelPage)-1)) }

// zeroed does so for any part of a page.
func (f cachedFile) zeroed(start, end uint64) {
	if start < end {
		f.bases.Wrote(f.node, mapped.Write{Off: start, Data: make([]byte, end-start), Reread: true})
	}
}
