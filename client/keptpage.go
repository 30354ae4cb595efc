package client

import (
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/proto"
)

// An answer to a listing tells the kernel of a thousand names, and of the attributes of what they stand for. They are looked
// at and noted together: one by one that would take longer than to make the answer.

// Keep is EntryTTL and AttrTTL for entries of a page that are answered together. It holds for those of which it sets Kept: the
// kernel has to look the others up.
func (c *Client) Keep(dir proto.InodeID, page *DirPage, entries []DirEntry) (entryTTL, attrTTL time.Duration) {
	if c.leases.enabled() {
		return c.leases.tellPage(dir, fstypes.VersionOf(page), entries)
	}
	for i := range entries {
		entries[i].Kept = entries[i].Attr != nil
	}
	return cacheTTL, cacheTTL
}

// tellPage notes that the kernel is told of entries, which were as given in some state of the directory.
func (l *leases) tellPage(dir proto.InodeID, as nameState, entries []DirEntry) (names, attrs time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	h, left := l.mayTell(dir)
	if h == nil {
		for i := range entries {
			entries[i].Kept = false
		}
		return 0, 0
	}
	is, known := h.namesAsOf()
	unchanged := known && is == as
	for i := range entries {
		e := &entries[i]
		e.Kept = e.Attr != nil && (unchanged || l.standsFor(h, e.Name, e.Inode)) && tell(e.Attr)
	}
	l.noteTold(told{dir: dir, at: now, entries: entries})
	return min(left, entryTTL), min(left, maxKernelTTL)
}
