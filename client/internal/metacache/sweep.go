package metacache

import (
	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/credit"
	"github.com/distrifs/distrifs/proto"
)

// Sweeps tracks what package dirprefetch needs to recognize a series of attribute changes.
type Sweeps struct {
	cache *Cache
	taken uint64 // see AttrChange; under the cache's mutex
}

// Position says where an inode was last found. It is a hint.
type Position struct {
	Dir   proto.InodeID
	After uint64 // a listing from this cookie reaches it
}

// AttrChange describes a change of attributes that is about to be made, for prefetch decisions. It
// is zero unless an exclusive lease lets the change be written back.
type AttrChange struct {
	Position
	Leased bool   // that lease is here
	First  bool   // the inode was not changed under this lease before
	Taken  uint64 // exclusive leases that listings have brought so far
}

// NoteAttrChange precedes a change of attributes.
func (s *Sweeps) NoteAttrChange(cred fstypes.Cred, ino proto.InodeID, set *fstypes.SetAttr) AttrChange {
	c := s.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.held[ino]
	if !c.cfg.WriteBack || l == nil || l.found.Dir == 0 || !l.hasAttr || !l.knowsXattrs() || !predictable(cred, inodeOf(&l.attr), set) {
		return AttrChange{}
	}
	if credit.ChangesOwner(&l.attr, set) {
		ticket, free := c.cfg.Credit.TryChown(l.attr.Volume)
		if ticket.Done(); !free {
			return AttrChange{}
		}
	}
	change := AttrChange{Position: l.found, Leased: l.exclusive(), First: !l.swept, Taken: s.taken}
	l.swept = true
	return change
}

// notePositions records where a listing has found its entries.
func (s *Sweeps) notePositions(dir proto.InodeID, entries []fstypes.DirEntry) {
	for i := range entries {
		if e := &entries[i]; e.Attr != nil {
			if l := leaseOf(e.Attr); l != nil {
				if l.found = (Position{dir, e.Cookie - 1}); l.exclusive() && !l.taken {
					l.taken = true
					s.taken++
				}
			}
		}
	}
}
