package coherence

import (
	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// Listing is a reply to READDIRPLUS that is being filled, from BeginListing until End. The caller
// must not block in between.
type Listing struct {
	s       *Tracker
	ctx     *Request
	dir     proto.InodeID
	leased  bool
	tracked *reply // nil without leases
}

// BeginListing precedes the request to the client for the timeouts of the entries.
func (s *Tracker) BeginListing(ctx *Request, dir proto.InodeID, empty bool) Listing {
	s.pending.listings.RLock()
	l := Listing{s: s, ctx: ctx, dir: dir, leased: s.leases.CacheTTL() == 0}
	if l.leased && !empty {
		l.tracked = s.trackEntries(ctx, dir)
	}
	return l
}

// Cacheable reports whether the kernel may cache the entries.
func (l *Listing) Cacheable() bool {
	return !l.leased && !l.dir.InSnapshot() && !l.s.nodes.hasAlias(l.dir) || l.tracked != nil
}

// Omits reports whether an entry must go without attributes, because only a lookup can get it right.
func (l *Listing) Omits(attr *client.Attr) (omits bool) {
	if !attr.IsDir() {
		removals, _ := l.s.removals.earlyCount(attr)
		return removals != nil
	}
	l.s.nodes.with(l.s.Node(attr.Inode), func(n *nodeState) { omits = n.dead })
	return omits || l.s.nodes.hasAlias(attr.Inode)
}

// Add counts the lookup of an entry with attributes, and reports whether those are cacheable.
func (l *Listing) Add(name string, attr *client.Attr) (cacheable bool) {
	s, node := l.s, l.s.Node(attr.Inode)
	if s.nodes.mayDropPages(node, attr) {
		s.notify(node, -1, 0) // cancels these attributes, which must not resize the file
	}
	if known := s.addLookup(node); l.tracked != nil {
		s.pending.addEntry(l.tracked, name, node, known)
	}
	at, subdir := Place{s.Node(l.dir), name}, uint64(0)
	if attr.IsDir() { // the kernel ignores a failure to move it
		subdir = node
	}
	s.nodes.with(node, func(*nodeState) {
		if subdir != 0 {
			s.dentries.inheritDentries([]uint64{node}, at)
		}
		s.dentries.noteDentry(subdir, at)
	})
	s.sight(l.ctx, node, at, false, l.tracked != nil)
	cacheable = s.report(l.ctx, node, attr)
	s.nodes.with(node, func(n *nodeState) { n.cachedEntry = true })
	return cacheable
}

// End completes the reply.
func (l *Listing) End() {
	if r := l.tracked; r != nil && len(r.names) == 0 {
		l.s.retire(r)
	}
	l.s.pending.listings.RUnlock()
}
