package fusefs

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// Most programs stat the entries that they list, often only after the whole listing. A lookup costs
// as much as ten entries with attributes. So the kernel always sends READDIRPLUS, and the mount
// decides: the first entries get attributes, and the rest only if a program uses them. One entry per
// page is left without, so that its lookup reveals such a program.

// attrsUnasked is how many entries get attributes before any is looked up. Each costs 2 µs, against
// 20 µs for a lookup.
const attrsUnasked = 16384

// lookedIn remembers the directories with recent lookups, one per slot.
type lookedIn [64]atomic.Uint64

func (l *lookedIn) slot(dir proto.InodeID) *atomic.Uint64 { return &l[uint64(dir)%uint64(len(l))] }

func (l *lookedIn) note(dir proto.InodeID)     { l.slot(dir).Store(uint64(dir)) }
func (l *lookedIn) has(dir proto.InodeID) bool { return l.slot(dir).Load() == uint64(dir) }
func (l *lookedIn) forget(dir proto.InodeID)   { l.slot(dir).CompareAndSwap(uint64(dir), 0) }

// wants returns which attributes to request with the next page. Listing only names recalls no
// lease.
func (h *dirHandle) wants() client.ListAttrs {
	switch {
	case h.looked:
		return client.AllAttrs
	case h.read < attrsUnasked:
		return client.KnownAttrs
	}
	return client.NoAttrs
}

// completeAttrs requests a page's missing attributes once, if a program uses them.
func (s *fileSystem) completeAttrs(ctx context.Context, h *dirHandle, rest []client.DirEntry) {
	if !h.attrs || !h.looked || h.all {
		return
	}
	h.all = true
	if !slices.ContainsFunc(rest, func(e client.DirEntry) bool { return e.Attr == nil }) {
		return
	}
	_ = s.backend.AttrsOf(ctx, h.ino, rest) // a lookup will report the error
}

// serves reports whether entries fetched for an earlier request can be reused. Attributes must be
// current, because the kernel takes them to be no older than its request.
func (s *fileSystem) serves(h *dirHandle, entries []client.DirEntry) bool {
	unchanged := h.changes == s.changes.Load()
	switch ttl := s.backend.CacheTTL(); {
	case !h.attrs:
	case ttl > 0: // no leases
		h.attrs = unchanged && s.now().Sub(h.fetched) < ttl
	case !unchanged: // by this mount; each entry's lease covers other mounts
		s.backend.AttrsHere(entries)
	}
	return h.attrs || !h.looked
}

// keep marks the entries that the kernel may cache, and returns their timeouts.
func (s *fileSystem) keep(h *dirHandle, entries []client.DirEntry, now time.Time) (entryTTL, attrTTL time.Duration) {
	leased := s.backend.CacheTTL() == 0
	if !h.attrs {
		return 0, 0
	}
	entryTTL, attrTTL = s.backend.Keep(h.ino, &h.page.DirPage, entries)
	if age := now.Sub(h.fetched); !leased {
		return max(0, entryTTL-age), max(0, attrTTL-age)
	}
	return entryTTL, attrTTL
}
