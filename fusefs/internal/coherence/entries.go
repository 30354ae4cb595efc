package coherence

import (
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/proto"
)

// EntrySource is the kind of request that an entry is the reply to. See replies.go for what the
// kernel may cache of each.
type EntrySource int

// The sources of entries.
const (
	FromLookup EntrySource = iota
	FromCreate
	FromLink // of a node that is no decoy; see LinkDecoy
)

// ReplyEntry precedes a reply with an inode, counts the lookup, and returns the timeouts. NodeIn then has
// its node. entry is zero if it was not reached by a name. It may replace attr with newer attributes.
func (s *Tracker) ReplyEntry(ctx *Request, source EntrySource, entry backend.Entry, attr *client.Attr) (entryTTL, attrTTL time.Duration) {
	at := s.placeOf(ctx, entry)
	isDir := attr.IsDir() && at != (Place{})
	if isDir {
		s.dentries.chooseNode(ctx, source, at, attr)
	}
	node := s.NodeIn(ctx, attr.Inode)
	ctx.lookup, ctx.locked = source == FromLookup, source == FromLink
	s.preparePages(ctx, attr)
	sleeps := s.nodes.mayDropPages(node, attr)
	withheld := source == FromLookup && s.withholdMtime(ctx, attr, false) || ctx.oldSize
	if removals, before := s.removals.earlyCount(attr); source == FromLookup && removals != nil {
		attr.Nlink, withheld = before, true
	}
	known := ctx.known
	if !isDir {
		known = s.addLookup(node)
	} else if !known {
		s.pruner.nodeAdded(&s.nodes)
	}
	if isAlias(node) {
		if !isDir {
			s.nodes.with(node, func(n *nodeState) { n.dirOf().openedAt = s.now() })
		}
		s.dentries.uncache(ctx, attr.Inode)
	}
	if source != FromLookup {
		if !isDir {
			s.nodes.with(at.Dir, func(*nodeState) { s.dentries.noteDentry(0, at) })
		}
		s.nodes.withChange(at.Dir, ctx.Number, func(c *ownChange) { c.created, c.maySleep = node, sleeps })
	}
	var current bool
	if source == FromLink {
		current = s.file(node).reportCertain(ctx, attr)
	} else {
		current = s.report(ctx, node, attr) && !withheld
	}
	entryTTL = s.leases.CacheTTL()
	leased := entryTTL == 0
	if ctx.newName || !leased && (isAlias(node) || s.nodes.hasAlias(entry.Dir)) { // see samefile.go and aliases.go
		entryTTL = 0
	}

	// Without cacheable attributes, a new lookup is the cheapest way to get those of a file. A walk
	// through a directory asks for them after its lookup anyway.
	var tracked *reply
	if leased && current && at != (Place{}) && !sleeps && !ctx.newName && (isDir || s.leases.AttrTTL(attr) > 0) {
		entryTTL, tracked = s.leaseEntry(ctx, entry, attr.Inode, known)
	}
	if at != (Place{}) {
		s.sight(ctx, node, at, source == FromLookup, leased && entryTTL > 0)
	}
	cacheable := tracked != nil
	if known {
		cacheable = source == FromLookup
	}
	if current && (cacheable || !leased) && source != FromLink {
		s.nodes.with(node, func(n *nodeState) {
			n.cachedEntry = true
			if source == FromCreate {
				n.unapplied = tracked
			}
		})
		attrTTL = s.leases.AttrTTL(attr) // last, so that a recall after it finds the record
	}
	return entryTTL, attrTTL
}

// ReplyAbsent returns how long the kernel may cache that a name does not exist.
func (s *Tracker) ReplyAbsent(ctx *Request, at backend.Entry) (ttl time.Duration) {
	if s.leases.CacheTTL() == 0 && !at.Dir.InSnapshot() { // the next caller may lack the permission
		ttl, _ = s.leaseEntry(ctx, at, 0, false)
	}
	return ttl
}

// leaseEntry returns how long the kernel may cache an entry under its directory's lease, and the
// tracked reply if it may cache the entry or the attributes of a new inode. ino is 0 for a negative entry.
func (s *Tracker) leaseEntry(ctx *Request, at backend.Entry, ino proto.InodeID, known bool) (time.Duration, *reply) {
	r := s.trackEntries(ctx, at.Dir)
	if r == nil {
		return 0, nil
	}
	// The lookup of a known inode may hold no directory lock, so a rename may be moving its dentry.
	if !known || s.pending.renames.Load() == 0 {
		if ttl := s.leases.EntryTTL(at.Dir, at.Name, ino); ttl > 0 {
			s.pending.addEntry(r, at.Name, s.Node(ino), known)
			return ttl, r
		}
	}
	if ino != 0 && !known {
		s.pending.onlyInode(r, s.Node(ino))
		return 0, r
	}
	s.retire(r)
	return 0, nil
}

// BeginRename waits for replies with the entries that a rename moves: a dentry takes its timeout
// along, and the client has to know when that ends.
func (s *Tracker) BeginRename(ctx *Request, from, to Place) (end func()) {
	if from.Dir != to.Dir {
		s.beginChange(ctx, to.Dir)
		s.nodes.withChange(from.Dir, ctx.Number, func(c *ownChange) { c.otherDir = to.Dir })
		s.nodes.withChange(to.Dir, ctx.Number, func(c *ownChange) { c.otherDir = from.Dir })
	}
	source, _ := s.dentries.heldAt(from)
	target, _ := s.dentries.heldAt(to)
	ctx.held = map[Place]uint64{from: source, to: target}
	s.pending.renames.Add(1)
	for _, r := range s.pending.list(func(r *reply) bool {
		return r.mayHave(s.Inode(from.Dir), from.Name) || r.mayHave(s.Inode(to.Dir), to.Name)
	}) {
		s.awaitReply(ctx, r)
	}
	return func() {
		if from.Dir != to.Dir {
			s.nodes.with(to.Dir, func(*nodeState) { s.nodes.renamedAt = s.now() })
		}
		s.pending.renames.Add(-1)
	}
}
