package metacache

import (
	"slices"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Ticket records when a request began, relative to grants and mutations.
type Ticket uint64

// Begin precedes a request whose reply may be cached.
func (c *Cache) Begin() Ticket {
	c.mu.Lock()
	defer c.mu.Unlock()
	return Ticket(c.clock)
}

// Reply caches the contents of one reply. Its methods ignore what the reply's leases do not cover.
type Reply struct {
	c      *Cache
	began  uint64
	grants *pb.Grants
}

// Admit takes the leases that came with a reply.
func (c *Cache) Admit(began Ticket, grants *pb.Grants) Reply {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.admit(uint64(began), grants)
	return Reply{c, uint64(began), grants}
}

// lease returns the lease on an inode if it came with this reply and no mutation has overtaken it.
func (r Reply) lease(ino proto.InodeID) *lease {
	if l := r.c.held[ino]; l != nil && l.grantedBy(r.grants) && r.began >= l.since && !r.c.uncacheable.Has(ino) {
		return l
	}
	return nil
}

func (l *lease) grantedBy(g *pb.Grants) bool { return g != nil && l.grants == g }

// PutAttr caches attributes, and marks them as covered by their lease.
func (r Reply) PutAttr(attr *fstypes.Attr) {
	r.c.mu.Lock()
	defer r.c.mu.Unlock()
	if l := r.lease(attr.Inode); l != nil && l.putAttr(attr) {
		l.putOffer(attr, r.grants, &r.c.session)
	}
	r.putSearchable(attr)
}

// PutFiles is PutAttr for many inodes, each with the location of its first chunk if it has one.
func (r Reply) PutFiles(attrs []fstypes.Attr, firsts []chunkmap.First) {
	r.c.mu.Lock()
	defer r.c.mu.Unlock()
	for i := range attrs {
		if l := r.lease(attrs[i].Inode); l != nil && l.putAttr(&attrs[i]) {
			if l.putOffer(&attrs[i], r.grants, &r.c.session); firsts[i].Chunk != 0 && len(firsts[i].Chain) > 0 {
				l.first = new(firsts[i]) // a copy, so that one lease does not retain the slice
			}
		}
		r.putSearchable(&attrs[i])
	}
}

// PutEntry caches an entry as of a change counter of its directory. Inode 0 is a negative entry.
func (r Reply) PutEntry(key Key, ino proto.InodeID, change uint64) {
	r.c.mu.Lock()
	defer r.c.mu.Unlock()
	if l := r.lease(key.Dir); l != nil && change != 0 {
		r.c.putEntry(l, key.Name, ino, change)
		l.completeByCount(change)
	}
	if l := r.lease(ino); l != nil && key.Name != "." {
		if l.found.Dir != key.Dir {
			l.found = Position{Dir: key.Dir}
		}
		if r.grants.Entry {
			r.c.names.put(l, key)
		}
	}
}

// PutSnapshotDir caches the name of a proto.SnapshotDir. That comes and goes without a change of its
// parent, and no entry can replace it, so its own lease covers the name.
func (r Reply) PutSnapshotDir(key Key, ino proto.InodeID) {
	r.c.mu.Lock()
	defer r.c.mu.Unlock()
	if l := r.lease(ino); l != nil && ino.IsSnapshotDir() {
		r.c.names.put(l, key)
	}
}

// PutPage caches the entries that follow a cookie, and returns them as a page.
func (r Reply) PutPage(dir proto.InodeID, cookie uint64, reply *pb.ReadDirReply, entries []fstypes.DirEntry) fstypes.DirPage {
	page := fstypes.DirPage{Entries: entries, End: reply.End, Parent: proto.InodeID(reply.Parent)}
	r.c.mu.Lock()
	defer r.c.mu.Unlock()
	r.c.Sweeps.notePositions(dir, entries)
	if l := r.lease(dir); l != nil && reply.Change != 0 {
		fstypes.SetVersion(&page, l.version())
		r.c.putPage(l, cookie, reply, entries)
	} else {
		r.putNames(dir, entries)
	}
	return page
}

// PutTarget caches the target of a symlink.
func (r Reply) PutTarget(ino proto.InodeID, target string) {
	r.c.mu.Lock()
	defer r.c.mu.Unlock()
	if l := r.lease(ino); l != nil {
		l.target = &target
	}
}

// Mutation is a request that changes inodes at the master. The master does not recall the
// requester's own leases, so the cache has to follow. Call End first, then the Put methods.
type Mutation struct {
	c           *Cache
	began       uint64
	inodes      []proto.InodeID
	keys        []Key      // of the entries that it changes, if they are known
	leases      []*lease   // those that were held at the beginning
	permissions bool       // it may change modes, owners or extended attributes
	grants      *pb.Grants // of the reply
	ended       uint64     // the clock after End; 0 if another mutation of the inodes ended meanwhile
}

// BeginMutation precedes a mutation of the inodes' data, size, link count or times.
func (c *Cache) BeginMutation(inodes ...proto.InodeID) *Mutation {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.beginMutation(inodes)
}

// BeginAttrMutation precedes a mutation of any attribute or extended attribute.
func (c *Cache) BeginAttrMutation(ino proto.InodeID) *Mutation {
	m := c.BeginMutation(ino)
	m.permissions = true
	return m
}

// BeginEntryMutation precedes a mutation of entries. It covers their directories and the inodes
// that they are known to refer to.
func (c *Cache) BeginEntryMutation(keys ...Key) *Mutation {
	c.mu.Lock()
	defer c.mu.Unlock()
	inodes := make([]proto.InodeID, 0, 2*len(keys))
	for _, key := range keys {
		inodes = append(inodes, key.Dir)
		if l := c.held[key.Dir]; l != nil && l.dir != nil && l.dir.entries[key.Name].ino != 0 {
			inodes = append(inodes, l.dir.entries[key.Name].ino)
		} else if l := c.names.leases[key]; l != nil {
			inodes = append(inodes, l.ino)
		}
	}
	m := c.beginMutation(inodes)
	m.keys = keys
	return m
}

func (c *Cache) beginMutation(inodes []proto.InodeID) *Mutation {
	m := &Mutation{c: c, began: c.clock, inodes: inodes}
	for _, ino := range inodes {
		if l := c.held[ino]; l != nil {
			l.mutations++
			m.leases = append(m.leases, l)
		}
	}
	return m
}

// End takes the outcome. Success invalidates the inodes' attributes. If the outcome is unknown, the
// inodes are uncacheable until the request can no longer be applied.
func (m *Mutation) End(grants *pb.Grants, err error) {
	c := m.c
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, l := range m.leases {
		l.mutations--
	}
	if m.permissions {
		c.searchable.Remove(m.inodes[0])
	}
	if wire.Transient(err) {
		for _, key := range m.keys {
			c.names.drop(c.names.leases[key])
		}
		for _, ino := range m.inodes {
			c.uncacheable.Add(ino)
			c.unanswered.Add(ino)
			if l := c.held[ino]; l != nil {
				c.invalidate(l)
			}
		}
		return
	}
	m.grants = grants
	if c.admit(m.began, grants); err != nil {
		return
	}
	overtaken := slices.ContainsFunc(m.inodes, func(ino proto.InodeID) bool {
		l := c.held[ino]
		return l != nil && l.since > m.began
	})
	for _, ino := range m.inodes {
		c.invalidateAttr(ino, m.permissions)
	}
	if !overtaken {
		m.ended = c.clock
	}
}

// invalidateAttr drops attributes and voids those in flight. Unless permissions may have changed, a
// directory keeps enough for path resolution.
func (c *Cache) invalidateAttr(ino proto.InodeID, permissions bool) {
	l := c.held[ino]
	if l == nil {
		if c.Enabled() {
			c.mutatedUnleased.add(ino, c.tick())
		}
		return
	}
	if permissions {
		l.absent, l.xattrs = 0, nil
	}
	l.partial = !permissions && (l.partial || l.hasAttr && l.attr.IsDir())
	l.hasAttr, l.since = false, c.tick()
}

// Touched invalidates the attributes of an inode that the reply says has lost a name.
func (m *Mutation) Touched(ino proto.InodeID) {
	m.c.cfg.Master.EndKept(ino)
	m.c.mu.Lock()
	defer m.c.mu.Unlock()
	m.c.invalidateAttr(ino, false)
	m.c.names.drop(m.c.held[ino])
}

// PutMoved is Touched for a file that the reply describes under its new name. It caches that, unless
// another mutation of this client has overtaken the reply.
func (m *Mutation) PutMoved(key Key, attr *fstypes.Attr, first chunkmap.First) {
	c := m.c
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.held[attr.Inode]
	c.names.drop(l)
	if l == nil || !l.grantedBy(m.grants) || !slices.Contains(m.leases, l) || l.since > m.ended || c.uncacheable.Has(l.ino) {
		c.invalidateAttr(attr.Inode, false)
		return
	}
	if l.putAttr(attr) && first.Chunk != 0 && len(first.Chain) > 0 {
		l.first = &first
	}
	c.names.put(l, key)
	l.handOff = l.handOff || l.exclusive() && (c.searchable.Contains(key.Dir) || c.hints.contended.Has(key.Dir))
}

// covers reports whether a lease came with the reply or was held throughout.
func (m *Mutation) covers(l *lease) bool {
	return l.grantedBy(m.grants) || slices.Contains(m.leases, l)
}

// PutAttr caches attributes from the reply, and marks them as covered by their lease.
func (m *Mutation) PutAttr(attr *fstypes.Attr) {
	m.c.mu.Lock()
	defer m.c.mu.Unlock()
	if l := m.c.held[attr.Inode]; l != nil && m.covers(l) {
		l.putAttr(attr)
	}
}

// PutParent caches the attributes of a directory that the mutation changed, which may be nil. The
// reply to a concurrent mutation may be newer, so it then caches nothing.
func (m *Mutation) PutParent(dir *pb.Attr) {
	m.c.mu.Lock()
	defer m.c.mu.Unlock()
	if l := m.c.held[proto.InodeID(dir.GetInode())]; l != nil && m.covers(l) && l.since <= m.ended && !m.c.uncacheable.Has(l.ino) {
		attr := wire.Attr(dir)
		l.putAttr(&attr)
	}
}

// PutEntry caches an entry that the mutation changed; inode 0 is a negative entry. If the
// directory's change counter is 0, meaning unknown, all its entries are dropped instead.
func (m *Mutation) PutEntry(key Key, ino proto.InodeID, change uint64) {
	m.c.mu.Lock()
	defer m.c.mu.Unlock()
	if l := m.c.held[ino]; l != nil && l.grantedBy(m.grants) && m.grants.Entry && l.since <= m.began {
		m.c.names.put(l, key)
	}
	switch l := m.c.held[key.Dir]; {
	case l == nil:
	case change == 0 || !m.covers(l):
		m.c.dropEntries(l)
	default:
		m.c.putEntry(l, key.Name, ino, change)
		if m.grants != nil {
			m.c.noteUnopposed(l)
		}
	}
}

// noteUnopposed counts a new entry whose reply would have said that the directory is contended. Once
// an exclusive lease would have paid, it is worth another try.
func (c *Cache) noteUnopposed(dir *lease) {
	if dir.unopposed++; dir.unopposed == paysAfter {
		c.hints.contended.Remove(dir.ino)
		dir.unopposed = 0
	}
}

// PutEmptyDir records that a directory which the mutation created has no entries. By the time of a
// retransmission's reply, another client may have added some.
func (m *Mutation) PutEmptyDir(attr *fstypes.Attr) {
	m.c.mu.Lock()
	defer m.c.mu.Unlock()
	if l := m.c.held[attr.Inode]; l != nil && l.grantedBy(m.grants) && attr.Size == 0 {
		l.markComplete(attr.Change)
	}
}
