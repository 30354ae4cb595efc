package metacache

import (
	"time"

	"github.com/distrifs/distrifs/client/internal/expiring"
	"github.com/distrifs/distrifs/proto"
)

const (
	contendedTime   = time.Second
	volatileTime    = 5 * time.Second
	changedTime     = 10 * time.Second
	interruptedTime = time.Second
	maxHints        = 1 << 10 // members of each set
)

// hints remembers how other clients have recently competed for inodes. It decides only what is worth
// requesting, keeping or caching, so it may forget anything. It is under the cache's mutex.
type hints struct {
	// Other clients use the directory, so its exclusive lease is not requested speculatively.
	contended expiring.Set[proto.InodeID]
	// Another client has read it. One look, as by a listing of its parent, is no contention.
	lookedAt expiring.Set[proto.InodeID]
	// Another client changed the directory, so the kernel may not cache its entries. Further
	// recalls then have no entries to invalidate.
	volatile expiring.Set[proto.InodeID]
	// interrupted are files whose lease was recalled during a read or a write (turn.go).
	interrupted expiring.Set[proto.InodeID]
	// Another client changed the file while it was open here (writeshared.go).
	changedOpen expiring.Set[proto.InodeID]
}

func newHints() hints {
	return hints{
		contended:   expiring.Set[proto.InodeID]{TTL: contendedTime, Limit: maxHints},
		lookedAt:    expiring.Set[proto.InodeID]{TTL: contendedTime, Limit: maxHints},
		interrupted: expiring.Set[proto.InodeID]{TTL: interruptedTime, Limit: maxHints},
		volatile:    expiring.Set[proto.InodeID]{TTL: volatileTime, Limit: maxHints},
		changedOpen: expiring.Set[proto.InodeID]{TTL: changedTime, Limit: maxHints},
	}
}

// recalledEarly records that an exclusive lease was recalled before it paid off. dirRead says that
// another client only reads a directory, which counts as contention from the second time on.
func (h *hints) recalledEarly(ino proto.InodeID, dirRead bool) {
	if !dirRead || h.lookedAt.Has(ino) {
		h.contended.Add(ino)
	}
	h.lookedAt.Add(ino)
}
