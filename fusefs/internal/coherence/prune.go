package coherence

import (
	"sync/atomic"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// The kernel keeps unused inodes until the programs that looked them up are short of memory. A mount
// with a limit of its own runs out first, so it asks the kernel to reclaim some. The kernel chooses
// as it does under memory pressure, and sends a FORGET for each: no other rule is affected.

// pruner keeps the number of nodes near a limit. Its zero value does nothing.
type pruner struct {
	limit int64
	prune func(nodes []uint64)

	added   atomic.Int64 // nodes since the last round began
	running atomic.Bool
}

const (
	pruneShare = 8    // a round follows after this fraction of the limit was added
	pruneBatch = 4096 // nodes in one notification
)

// LimitNodes has the kernel reclaim unused inodes beyond a number. It precedes the first request.
func (s *Tracker) LimitNodes(limit int64, prune func(nodes []uint64)) {
	s.pruner.limit, s.pruner.prune = limit, prune
}

// addLookup is nodeTable.addLookup for a node that the pruner should count.
func (s *Tracker) addLookup(node uint64) (known bool) {
	if known = s.nodes.addLookup(node); !known {
		s.pruner.nodeAdded(&s.nodes)
	}
	return known
}

// nodeAdded starts a round when one is due. Rounds are paced by new nodes rather than by the excess,
// because nodes that are in use stay.
func (p *pruner) nodeAdded(t *nodeTable) {
	if p.limit == 0 || p.added.Add(1) < p.limit/pruneShare || !p.running.CompareAndSwap(false, true) {
		return
	}
	p.added.Store(0)
	go func() {
		defer p.running.Store(false)
		for excess := t.excess(int(p.limit)); len(excess) > 0; {
			n := min(len(excess), pruneBatch)
			p.prune(excess[:n])
			excess = excess[n:]
		}
	}()
}

// excess returns as many arbitrary nodes as there are beyond limit.
func (t *nodeTable) excess(limit int) (ids []uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id := range t.nodes {
		if len(t.nodes)-len(ids) <= limit {
			break
		}
		if id != fuse.FUSE_ROOT_ID {
			ids = append(ids, id)
		}
	}
	return ids
}
