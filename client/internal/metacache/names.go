package metacache

import (
	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/proto"
)

// nameIndex holds the entries that are cached under the leases on their inodes. Removing or replacing
// an entry recalls that lease. So in a contended directory, it covers the entry if the master says so
// (Grants.entry). The cache's mutex guards the index.
type nameIndex struct {
	cache  *Cache
	leases map[Key]*lease // at most one entry for each lease
}

// put caches an entry under the lease on its inode.
func (n *nameIndex) put(l *lease, key Key) {
	n.drop(l)
	n.drop(n.leases[key])
	if !n.cache.uncacheable.Has(key.Dir) {
		l.name, n.leases[key] = &key, l
	}
}

// putNames caches the entries of a page of a directory that is not leased. The master lists the
// entries and grants their leases in one step, so it need not say that these cover them.
func (r Reply) putNames(dir proto.InodeID, entries []fstypes.DirEntry) {
	for i := range entries {
		if l := r.lease(entries[i].Inode); l != nil {
			r.c.names.put(l, Key{dir, entries[i].Name})
		}
	}
}

// keep moves the entries of a directory whose lease is recalled to the leases on their inodes.
// Until the recall is answered, no other client can have changed them.
func (n *nameIndex) keep(dir *lease) {
	if dir.dir == nil || !n.cache.valid(dir, boottime.Now()) {
		return
	}
	for name, e := range dir.dir.entries {
		if l := n.cache.held[e.ino]; l != nil {
			n.put(l, Key{dir.ino, name})
		}
	}
}

func (n *nameIndex) drop(l *lease) {
	if l != nil && l.name != nil {
		delete(n.leases, *l.name)
		l.name = nil
	}
}

// lookup is Cache.Lookup for an entry that its directory's lease does not cover.
func (n *nameIndex) lookup(key Key) (Found, bool) {
	c, l := n.cache, n.leases[key]
	if l == nil || c.usable(l.ino) != l || !l.hasAttr || c.dirs.changing[key] > 0 {
		return Found{}, false
	}
	return Found{Attr: l.attr}, true
}

// covers reports whether the lease on ino covers an entry, and nothing is about to change either.
func (n *nameIndex) covers(key Key, ino proto.InodeID) bool {
	c, l := n.cache, n.leases[key]
	return l != nil && l.ino == ino && c.quiet(l) && c.valid(l, boottime.Now()) && c.dirs.changing[key] == 0
}

// exposes reports whether the kernel may cache an entry of a contended directory under the child's lease
// alone. As in exposeDir, that pays only for a subdirectory, and not if this client changes the parent.
func (n *nameIndex) exposes(key Key, child *lease) bool {
	c := n.cache
	contended := c.held[key.Dir] == nil && c.searchable.Contains(key.Dir)
	return contended && child.attr.IsDir() && !c.mutatedUnleased.has(key.Dir) && n.covers(key, child.ino)
}
