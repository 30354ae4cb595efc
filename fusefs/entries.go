package fusefs

import (
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// entry is a name of a directory.
type entry struct {
	dir  proto.InodeID
	name string
}

// entrySource is the kind of request that an entry is the reply to. See replies.go for what the
// kernel may cache of each.
type entrySource int

const (
	fromLookup entrySource = iota
	fromCreate
)

// fillEntry replies with an inode. at is zero if the inode was not reached by a name.
func (s *fileSystem) fillEntry(ctx *call, out *fuse.EntryOut, source entrySource, at entry, attr *client.Attr) {
	node := s.node(attr.Inode)
	s.preparePages(ctx, attr)
	sleeps := s.nodes.mayDropPages(node, attr)
	known := s.nodes.addLookup(node)
	current := s.nodes.report(ctx, node, attr)
	entryTTL := s.backend.CacheTTL()
	leased := entryTTL == 0

	// Without cacheable attributes a new lookup is the cheapest way to get them.
	var tracked *reply
	if leased && current && at != (entry{}) && !sleeps && s.backend.AttrTTL(attr) > 0 {
		entryTTL, tracked = s.leaseEntry(ctx, at, attr.Inode, known)
	}
	cacheable := tracked != nil
	if known {
		cacheable = source == fromLookup
	}
	attrTTL := time.Duration(0)
	if current && (cacheable || !leased) {
		s.nodes.with(node, func(n *nodeState) {
			n.cachedEntry = true
			if source == fromCreate {
				n.unapplied = tracked
			}
		})
		attrTTL = s.backend.AttrTTL(attr) // last, so that a recall after it finds the record
	}
	s.fillEntryFor(out, attr, entryTTL, attrTTL)
}

// leaseEntry returns how long the kernel may cache an entry under its directory's lease, and the
// tracked reply if it may at all. ino is 0 for a negative entry.
func (s *fileSystem) leaseEntry(ctx *call, at entry, ino proto.InodeID, known bool) (time.Duration, *reply) {
	r := s.trackEntries(ctx, at.dir)
	if r == nil {
		return 0, nil
	}
	// The lookup of a known inode may hold no directory lock, so a rename may be moving its dentry.
	if !known || s.pending.renames.Load() == 0 {
		if ttl := s.backend.EntryTTL(at.dir, at.name, ino); ttl > 0 {
			s.pending.addEntry(r, at.name, s.node(ino), known)
			return ttl, r
		}
	}
	s.retire(r)
	return 0, nil
}

// fillEntryFor is fillEntry where the lookup is counted and the timeouts are known.
func (s *fileSystem) fillEntryFor(out *fuse.EntryOut, attr *client.Attr, entryTTL, attrTTL time.Duration) {
	out.NodeId = s.node(attr.Inode)
	out.Generation = s.generation(attr.Inode)
	out.SetEntryTimeout(entryTTL)
	out.SetAttrTimeout(attrTTL)
	s.fillAttr(&out.Attr, attr)
}

// beginRename waits for replies with the entries that a rename moves: a dentry takes its timeout
// along, and the client has to know when that ends.
func (s *fileSystem) beginRename(ctx *call, from, to entry) (end func()) {
	s.pending.renames.Add(1)
	for _, r := range s.pending.list(func(r *reply) bool { return r.mayHave(from) || r.mayHave(to) }) {
		s.awaitReply(ctx, r)
	}
	return func() { s.pending.renames.Add(-1) }
}
