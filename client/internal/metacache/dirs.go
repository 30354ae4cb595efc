package metacache

import (
	"slices"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	maxDirEntries = maxEntries / 2 // cached of one directory
	tinyDir       = 4              // entries
)

// Key names a directory entry.
type Key struct {
	Dir  proto.InodeID
	Name string
}

// dirIndex is the state that spans all cached directories.
type dirIndex struct {
	entries  int                             // cached in total
	changing map[Key]int                     // entries that mutations in flight add, remove or replace
	parents  map[proto.InodeID]proto.InodeID // of the subdirectories in cached listings

	prefetched, prefetchedUsed int // listings
}

// directory is what is cached of a directory's entries. Each entry records the directory's change
// counter, so replies may arrive in any order.
type directory struct {
	entries   map[string]entry
	complete  bool        // all other names are absent,
	change    uint64      // as of this change counter
	counted   bool        // see completeByCount
	takenOver bool        // its last entries were listed under the exclusive lease
	dropped   *nameFilter // exceptions to complete (overflow.go); may be nil
	listing   *listing
	pending   *listing // a listing from the start whose last page has not come yet

	lastSubdir proto.InodeID // the last subdirectory that a lookup fetched from the master
}

type entry struct {
	ino    proto.InodeID // 0 for a negative entry
	change uint64
}

// listing is all entries of a directory in cookie order. It can be served until the next mutation.
type listing struct {
	entries    []fstypes.DirEntry // without attributes
	subdirs    []proto.InodeID
	parent     proto.InodeID
	since      uint64 // lease.since at the first page
	change     uint64 // of the directory at the first page
	exclusive  bool   // the lease was at the first page, so later changes are this client's
	attrs      bool   // attributes came with it
	prefetched bool   // it came with another directory and has not been used
}

// directory returns the lease's directory, creating it with room for size entries.
func (l *lease) directory(size int) *directory {
	if l.dir == nil {
		l.dir = &directory{entries: make(map[string]entry, size)}
	}
	return l.dir
}

// version returns the state of a directory, or zero while it may be changing.
func (l *lease) version() fstypes.DirVersion {
	if l.recall != nil || l.mutations > 0 {
		return fstypes.DirVersion{}
	}
	return fstypes.DirVersion{Generation: l.generation, Since: l.since}
}

// putEntry caches an entry as of a change counter of its directory, unless a later state is known.
func (c *Cache) putEntry(l *lease, name string, ino proto.InodeID, change uint64) {
	d := l.directory(0)
	old, had := d.entries[name]
	switch {
	case had && old.change > change:
	case !had && d.complete && d.change > change:
		if d.dropped != nil && ino != 0 { // d.change does not vouch for it
			d.dropped.add(name)
		}
	case had:
		d.entries[name] = entry{ino, change}
	case len(d.entries) >= maxDirEntries:
		c.overflow(l, name, entry{ino, change})
	default:
		d.entries[name] = entry{ino, change}
		c.dirs.entries++
	}
}

// markComplete records that a directory has no entries but the cached ones.
func (l *lease) markComplete(change uint64) {
	d := l.directory(0)
	d.complete, d.counted, d.change = true, false, max(d.change, change)
}

// completeByCount marks a tiny directory as complete if as many entries are cached as its size at
// this change counter says. That saves listing it.
func (l *lease) completeByCount(change uint64) {
	if l.dir == nil || !l.hasAttr || l.attr.Change != change || l.mutations > 0 || len(l.dir.entries) > tinyDir {
		return
	}
	var present uint64
	for _, e := range l.dir.entries {
		if e.change != change {
			return
		}
		if e.ino != 0 {
			present++
		}
	}
	if present == l.attr.Size {
		l.markComplete(change)
		l.dir.counted = true
	}
}

func (c *Cache) dropEntries(l *lease) {
	l.resets++
	if l.dir != nil {
		c.setListing(l, nil)
		c.dirs.entries -= l.dir.weight()
		l.dir = nil
	}
}

func (c *Cache) setListing(l *lease, list *listing) {
	if old := l.dir.listing; old != nil {
		for _, sub := range old.subdirs {
			if c.dirs.parents[sub] == l.ino {
				delete(c.dirs.parents, sub)
			}
		}
	}
	if l.dir.listing = list; list == nil {
		return
	}
	for _, sub := range list.subdirs {
		c.dirs.parents[sub] = l.ino
	}
	if list.prefetched {
		c.dirs.prefetched++
	}
}

// putPage caches the entries that follow a cookie. Consecutive pages from the start to the end,
// with no change by another client in between, make the directory complete.
func (c *Cache) putPage(l *lease, cookie uint64, reply *pb.ReadDirReply, entries []fstypes.DirEntry) {
	d := l.directory(len(entries))
	for i := range entries {
		c.putEntry(l, entries[i].Name, entries[i].Inode, reply.Change)
	}
	if l.dir != d { // it has too many entries, and was dropped
		return
	}
	d.takenOver = reply.End && l.exclusive()
	list := d.pending
	d.pending = nil
	if cookie == 0 {
		list = &listing{
			parent: proto.InodeID(reply.Parent), since: l.since, change: reply.Change,
			exclusive: l.exclusive(), prefetched: reply.Inode != 0,
		}
	} else if list == nil || !list.endsAt(cookie) || list.change != reply.Change && !list.exclusive {
		return
	}
	list.entries = slices.Grow(list.entries, len(entries))
	for _, e := range entries {
		list.attrs, e.Attr = list.attrs || e.Attr != nil, nil
		list.entries = append(list.entries, e)
		if e.Type == posix.TypeDir {
			list.subdirs = append(list.subdirs, e.Inode)
		}
	}
	if reply.End {
		l.markComplete(reply.Change)
		c.setListing(l, list)
	} else {
		d.pending = list
	}
}

func (list *listing) endsAt(cookie uint64) bool {
	return len(list.entries) > 0 && list.entries[len(list.entries)-1].Cookie == cookie
}

// resolve returns the inode that a name refers to, or 0 if it is absent.
func (c *Cache) resolve(dir *lease, name string) (ino proto.InodeID, known bool) {
	if dir.dir == nil || c.dirs.changing[Key{dir.ino, name}] > 0 {
		return 0, false
	}
	e, had := dir.dir.entries[name]
	if e.ino == 0 && name == proto.SnapshotDir { // it appears without a change of the directory
		return 0, false
	}
	return e.ino, had || dir.dir.complete && !dir.dir.dropped.mayHave(name)
}

// resolvesTo reports whether a name refers to ino, by either lease that can cover it. A name that the
// inode's lease covers is never looked up again, so the directory's new lease would not learn it.
func (c *Cache) resolvesTo(dir *lease, name string, ino proto.InodeID) bool {
	if found, known := c.resolve(dir, name); known {
		return found == ino
	}
	return dir.mutations == 0 && c.names.covers(Key{dir.ino, name}, ino)
}

// Found is the result of a lookup in the cache.
type Found struct {
	Attr   fstypes.Attr
	Absent bool
	// Partial is set for a directory whose size, link count, times and change counter may predate
	// recent mutations. No lease covers Attr then.
	Partial bool
	// Refetch is set on a miss if the name is known to refer to this directory, which has changed
	// since it was last looked up. Only its attributes are needed.
	Refetch proto.InodeID
}

// NoteSubdirLookup records that the reply answers a lookup in dir with a subdirectory.
func (r Reply) NoteSubdirLookup(dir, subdir proto.InodeID) {
	r.c.mu.Lock()
	defer r.c.mu.Unlock()
	if l := r.c.held[dir]; l != nil && l.dir != nil {
		l.dir.lastSubdir = subdir
	}
}

// Lookup resolves a name from the cache. It checks no permission.
func (c *Cache) Lookup(key Key) (found Found, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	dir := c.usable(key.Dir)
	if dir == nil || dir.dir == nil {
		return c.names.lookup(key)
	}
	c.noteUse(dir.dir.listing)
	ino, known := c.resolve(dir, key.Name)
	if !known {
		return c.names.lookup(key)
	}
	if ino == 0 {
		return Found{Absent: true}, true
	}
	l := c.usable(ino)
	if l == nil || !l.hasAttr && !l.partial {
		found.Attr, found.Partial = c.searchAttr(ino)
		if !found.Partial && ino == dir.dir.lastSubdir {
			found.Refetch = ino
		}
		return found, found.Partial
	}
	if found = (Found{Attr: l.attr, Partial: !l.hasAttr}); found.Partial {
		fstypes.SetLease(&found.Attr, nil)
	}
	return found, true
}

func (c *Cache) noteUse(list *listing) {
	if list != nil && list.prefetched {
		list.prefetched = false
		c.dirs.prefetchedUsed++
	}
}

// currentListing returns the listing of a directory, unless a mutation may have outdated it.
func (l *lease) currentListing() *listing {
	if l.dir == nil || l.dir.listing == nil || l.mutations > 0 || l.since != l.dir.listing.since {
		return nil
	}
	return l.dir.listing
}

// List returns a whole directory from the cache, without attributes. With attrs it does so only if
// they came with the listing, so that FillAttrs will probably find them.
func (c *Cache) List(cred fstypes.Cred, dir proto.InodeID, attrs bool) (page fstypes.DirPage, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.usable(dir)
	if l == nil || cred.UID != 0 && !(l.hasAttr && Permits(cred, &l.attr, posix.Read)) {
		return page, false
	}
	list := l.currentListing()
	if list == nil || c.dirs.isChanging(dir) || attrs && !list.attrs && len(list.entries) > 0 {
		return page, false
	}
	c.noteUse(list)
	page = fstypes.DirPage{Entries: slices.Clone(list.entries), End: true, Parent: list.parent}
	fstypes.SetVersion(&page, l.version())
	return page, true
}

// Entries returns a copy of all entries of a directory, if they are known and at most limit. It is
// a hint: the lease may be invalid.
func (c *Cache) Entries(dir proto.InodeID, limit int) (entries map[string]proto.InodeID, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.held[dir]
	if l == nil || l.dir == nil || !l.dir.complete || l.dir.dropped != nil || len(l.dir.entries) > limit {
		return nil, false
	}
	entries = make(map[string]proto.InodeID, len(l.dir.entries))
	for name, e := range l.dir.entries {
		if e.ino != 0 {
			entries[name] = e.ino
		}
	}
	return entries, true
}

// DirState describes what is cached of a directory, for prefetch decisions.
type DirState struct {
	Parent      proto.InodeID // the directory whose cached listing has this one, or 0
	Uncacheable bool          // a grant would be ignored
	Leasing     bool          // leases on its entries would be used, even without one on the directory

	Generation uint64 // of the lease, valid or not; 0 if there is none
	Resets     uint32 // how often the entries were dropped under it
	Exclusive  bool
	TakenOver  bool // it was listed under the exclusive lease
	HasEntries bool
	Complete   bool // absent names are known too
	Single     bool // it is complete with at most one entry
	Counted    bool // it is complete because lookups found all its entries

	// The rest is zero unless the lease is valid.
	Version        fstypes.DirVersion
	Cacheable      bool            // a reply would be cached
	Acquirable     bool            // exclusive leases would enable write-back and disturb nobody
	Listed         bool            // a listing is cached,
	ListingCurrent bool            // and no mutation has followed
	Subdirs        []proto.InodeID // in that listing; read-only
}

// Dir describes what is cached of a directory.
func (c *Cache) Dir(ino proto.InodeID) DirState {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := DirState{Parent: c.dirs.parents[ino], Uncacheable: c.uncacheable.Has(ino)}
	s.Leasing = c.Enabled() && !s.Uncacheable
	l := c.held[ino]
	if l == nil {
		return s
	}
	s.Generation, s.Resets, s.Exclusive = l.generation, l.resets, l.exclusive()
	s.HasEntries, s.Complete = l.dir != nil, l.dir != nil && l.dir.complete
	s.Single, s.Counted = s.Complete && l.dir.weight() <= 1, s.Complete && l.dir.counted
	s.TakenOver = s.HasEntries && l.dir.takenOver
	if c.usable(ino) == nil {
		return s
	}
	s.Version, s.Cacheable = l.version(), l.recall == nil && !s.Uncacheable
	s.Acquirable = c.cfg.WriteBack && c.quiet(l) && !c.hints.contended.Has(ino)
	if l.dir != nil && l.dir.listing != nil {
		s.Listed, s.ListingCurrent, s.Subdirs = true, l.currentListing() != nil, l.dir.listing.subdirs
	}
	return s
}

// PrefetchedListings counts the listings that came with another directory, and those of them that
// were used.
func (c *Cache) PrefetchedListings() (cached, used int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.dirs.prefetched, c.dirs.prefetchedUsed
}
