package metacache

import (
	"slices"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/proto"
)

// A search lease covers what a path walk needs of a directory: its type, mode and owner, and whether
// it has extended attributes. The kernel caches nothing under it, so a recall is answered at once,
// and forgetting one needs no message.

const maxSearchLeases = 1 << 10

// putSearchable caches attributes if the reply granted a search lease on them and nothing more.
func (r Reply) putSearchable(attr *fstypes.Attr) {
	c, ino := r.c, attr.Inode
	if !slices.Contains(r.grants.GetSearch(), uint64(ino)) || !c.Enabled() || c.held[ino] != nil {
		return
	}
	if r.began >= c.session.oldest && !c.session.recalls.voids(ino, r.grants.Recalls) &&
		!c.mutatedUnleased.voids(ino, r.began) && !c.uncacheable.Has(ino) {
		c.searchable.Add(ino, *attr)
	}
}

// SearchAttr returns the attributes of a directory under a search lease. Its size, link count, times
// and change counter are stale.
func (c *Cache) SearchAttr(dir proto.InodeID) (fstypes.Attr, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.searchAttr(dir)
}

func (c *Cache) searchAttr(dir proto.InodeID) (fstypes.Attr, bool) {
	attr, ok := c.searchable.Get(dir)
	if !ok || c.session.resuming || !boottime.Now().Before(c.session.validUntil) || c.uncacheable.Has(dir) {
		return fstypes.Attr{}, false
	}
	return attr, true
}
