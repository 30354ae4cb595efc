package fusefs

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// Attributes in listings. Most programs that list a directory look at what is in it, and many do so only when they have
// read it to its end. The kernel looks each name up then that it has not been given attributes with, which takes
// as long as ten of them in a listing. So it asks for them always, and the mount decides which
// entries have them: as many as most directories have; and all others if somebody looks. That shows where one
// entry is without.

// attrsUnasked is how many entries of a directory are listed with attributes before anybody has looked at one.
// Nobody waits for that long: in vain they take 2 µs each. A lookup for want of them takes 20.
const attrsUnasked = 16384

// lookedIn remembers in which directories the kernel has found names by lookups: of those with the same remainder, the last one.
type lookedIn [64]atomic.Uint64

func (l *lookedIn) slot(dir proto.InodeID) *atomic.Uint64 { return &l[uint64(dir)%uint64(len(l))] }

func (l *lookedIn) note(dir proto.InodeID)     { l.slot(dir).Store(uint64(dir)) }
func (l *lookedIn) has(dir proto.InodeID) bool { return l.slot(dir).Load() == uint64(dir) }
func (l *lookedIn) forget(dir proto.InodeID)   { l.slot(dir).CompareAndSwap(uint64(dir), 0) }

// wants tells which attributes the next page is asked for with. Who makes files is not disturbed by somebody who lists names.
func (h *dirHandle) wants() client.ListAttrs {
	switch {
	case h.looked:
		return client.AllAttrs
	case h.read < attrsUnasked:
		return client.KnownAttrs
	}
	return client.NoAttrs
}

// completeAttrs asks once for those that a page came without, if somebody looks.
func (s *fileSystem) completeAttrs(ctx context.Context, h *dirHandle, rest []client.DirEntry) {
	if !h.attrs || !h.looked || h.all {
		return
	}
	h.all = true
	if !slices.ContainsFunc(rest, func(e client.DirEntry) bool { return e.Attr == nil }) {
		return
	}
	_ = s.backend.AttrsOf(ctx, h.ino, rest) // who needs one that is not here looks it up, and hears why
}

// serves tells whether entries that were read for an earlier request serve another one. Names do, until somebody looks;
// attributes have to be as good as new, for the kernel believes that what it is told is no older than its request.
func (s *fileSystem) serves(h *dirHandle, entries []client.DirEntry) bool {
	unchanged := h.changes == s.changes.Load()
	switch ttl := s.backend.CacheTTL(); {
	case !h.attrs:
	case ttl > 0: // no leases
		h.attrs = unchanged && s.now().Sub(h.fetched) < ttl
	case !unchanged: // by this mount: what others have changed is known of each entry
		s.backend.AttrsHere(entries)
	}
	return h.attrs || !h.looked
}

// keep finds out which entries of an answer the kernel may keep, and how long their names and attributes. Where it may
// not keep the name it looks it up before it uses the attributes, which brings them anew.
func (s *fileSystem) keep(h *dirHandle, entries []client.DirEntry, now time.Time) (entryTTL, attrTTL time.Duration) {
	leased := s.backend.CacheTTL() == 0
	if !h.attrs {
		return 0, 0
	}
	entryTTL, attrTTL = s.backend.Keep(h.ino, &h.page, entries)
	if age := now.Sub(h.fetched); !leased {
		return max(0, entryTTL-age), max(0, attrTTL-age)
	}
	return entryTTL, attrTTL
}
