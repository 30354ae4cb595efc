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

// Removing or replacing an entry recalls the lease on the inode that it names. So in a contended
// directory, that lease covers the entry if the master says so (Grants.entry).

// putName caches an entry under the lease on its inode.
func (c *Cache) putName(l *lease, key Key) {
	c.dropName(l)
	c.dropName(c.named[key])
	if !c.uncacheable.Has(key.Dir) {
		l.name, c.named[key] = &key, l
	}
}

// putNames is putName for a page of a directory that is not leased. The master lists the entries
// and grants their leases in one step, so it need not say that these cover them.
func (r Reply) putNames(dir proto.InodeID, entries []fstypes.DirEntry) {
	for i := range entries {
		if l := r.lease(entries[i].Inode); l != nil {
			r.c.putName(l, Key{dir, entries[i].Name})
		}
	}
}

// keepNames moves the entries of a directory whose lease is recalled to the leases on their inodes.
// Until the recall is answered, no other client can have changed them.
func (c *Cache) keepNames(dir *lease) {
	if dir.dir == nil || !c.valid(dir, boottime.Now()) {
		return
	}
	for name, e := range dir.dir.entries {
		if l := c.held[e.ino]; l != nil {
			c.putName(l, Key{dir.ino, name})
		}
	}
}

func (c *Cache) dropName(l *lease) {
	if l != nil && l.name != nil {
		delete(c.named, *l.name)
		l.name = nil
	}
}

// lookupNamed is Lookup for an entry that its directory's lease does not cover.
func (c *Cache) lookupNamed(key Key) (Found, bool) {
	l := c.named[key]
	if l == nil || c.usable(l.ino) != l || !l.hasAttr || c.dirs.changing[key] > 0 {
		return Found{}, false
	}
	return Found{Attr: l.attr}, true
}

// exposesName reports whether the kernel may cache an entry of a contended directory under this lease
// alone. As in exposeDir, that pays only for a subdirectory, and not if this client changes the parent.
func (l *lease) exposesName(c *Cache, key Key) bool {
	worthwhile := l.attr.IsDir() && c.held[key.Dir] == nil && c.searchable.Contains(key.Dir) && c.mutatedUnleased.last[key.Dir] == 0
	return worthwhile && c.named[key] == l && c.quiet(l) && c.valid(l, boottime.Now()) && c.dirs.changing[key] == 0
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
