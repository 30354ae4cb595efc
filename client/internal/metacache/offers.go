package metacache

import (
	"slices"
	"sync/atomic"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/diskcache"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Offers are the keys under which the master has offered leased files to the disk cache; see package
// diskcache. A key comes from a reply alone, because a local mutation's change counter may never be
// logged.
type Offers struct {
	cache *Cache
	seen  atomic.Bool
}

// putOffer follows putAttr of the same reply.
func (l *lease) putOffer(attr *fstypes.Attr, g *pb.Grants, session *validity) {
	if g.CacheEpoch == 0 || !attr.IsRegular() || l.pins > 0 || slices.Contains(g.Withheld, uint64(l.ino)) {
		return
	}
	key := diskcache.Key{Epoch: g.CacheEpoch, Inode: l.ino, Change: attr.Change, Size: int64(attr.Size)}
	key.At = diskcache.Position{Epoch: g.Position.GetEpoch(), Index: g.Position.GetIndex()}
	if key.At.Epoch == session.epoch {
		key.History = session.history
	}
	if l.offer == nil || !l.offer.Repeats(&key) {
		l.offer = new(key)
	}
}

func historyOf(w *pb.Welcome) diskcache.History {
	history := make(diskcache.History, len(w.EpochEnds))
	for _, end := range w.EpochEnds {
		history[end.GetEpoch()] = end.GetIndex()
	}
	return history
}

// Key returns the key of a file's present data, or nil. If two calls return the same pointer,
// nobody has written to the file in between. ask says that a reply from the master may bring one.
func (o *Offers) Key(ino proto.InodeID) (key *diskcache.Key, ask bool) {
	c := o.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.usable(ino)
	switch {
	case l == nil || !c.quiet(l):
		return nil, false
	case l.offer == nil || !l.hasAttr || l.attr.Change != l.offer.Change:
		return nil, o.Seen()
	}
	return l.offer, false
}

// Seen reports whether the master has ever sent a cache epoch.
func (o *Offers) Seen() bool { return o.seen.Load() }
