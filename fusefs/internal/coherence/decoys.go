package coherence

import (
	"context"
	"slices"
	"sync"

	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/proto"
)

// A decoy is a node that stands in for an inode in the reply to one lookup, and that the master does
// not know. ESTALE in its place would reach the program from mkdir and link, which do not retry
// (filename_create). Those need only know that the name exists, stat uses the reply's attributes, and
// a rename sends only names and so reaches the master.
//
// LINK and GETXATTR, whose callers may hold a directory's lock, act on the real inode. Any other
// request for a decoy is stale, and the kernel starts the call again, once. So that the second lookup
// gets no decoy, the request first waits until no call can be using the names that caused it.

type decoy struct {
	inode proto.InodeID
	lost  []backend.Entry
}

// decoyTable holds the decoys that the kernel has not forgotten.
type decoyTable struct {
	mu     sync.Mutex
	last   uint32
	byNode map[uint64]decoy
}

// isDecoy relies on slot 0 never being used.
func isDecoy(node uint64) bool { return proto.InodeID(node).Slot() == 0 }

func (t *decoyTable) add(ino proto.InodeID, lost []backend.Entry) (node uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.last++
	node = proto.MakeID(0, t.last|1<<31)
	t.byNode[node] = decoy{ino, lost}
	return node
}

func (t *decoyTable) get(node uint64) (d decoy, ok bool) {
	if isDecoy(node) {
		t.mu.Lock()
		defer t.mu.Unlock()
		d, ok = t.byNode[node]
	}
	return d, ok
}

func (t *decoyTable) forget(node uint64) {
	if isDecoy(node) {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.byNode, node)
	}
}

// RealInode is Inode for a request that sees through a decoy.
func (s *Tracker) RealInode(node uint64) proto.InodeID {
	if d, ok := s.decoys.get(node); ok {
		return d.inode
	}
	return s.Inode(node)
}

// prepareRestart voids the sightings that caused a decoy, for which a request has arrived.
func (s *Tracker) prepareRestart(ctx Request, d decoy, opcode uint32) {
	node, began := s.Node(d.inode), s.nodes.clock.Add(1)
	s.nodes.with(node, func(n *nodeState) {
		for i := range n.names {
			if seen := &n.names[i]; seen.thread == ctx.Thread && ctx.Thread != 0 {
				seen.lookedUp = 0 // this thread is not between two lookups
			}
		}
	})
	lost := slices.DeleteFunc(s.sightedBy(ctx.Thread, node), func(at backend.Entry) bool { return !slices.Contains(d.lost, at) })
	if len(lost) == 0 {
		return
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for _, at := range lost {
			s.voidSighting(node, at, began)
		}
	}()
	limit := maxReplyWait
	if opcode == opGetAttr { // may be the permission check of a rename that holds the lock
		limit = renameWait
	}
	s.kernel.WillBlock(ctx.Number)
	waitFor(context.Background(), done, limit)
}

// voidSighting waits for the directory's lock, and forgets a name unless it was given after clock.
func (s *Tracker) voidSighting(node uint64, at backend.Entry, clock uint64) {
	dir := s.Node(at.Dir)
	if s.expires {
		s.kernel.ExpireEntry(dir, at.Name) // without a lease it may still be cached
	} else {
		s.awaitLock(dir)
	}
	s.nodes.with(dir, func(n *nodeState) { n.dirOf().freeAt = max(n.dirOf().freeAt, clock) })
	s.nodes.with(node, func(n *nodeState) {
		n.names = slices.DeleteFunc(n.names, func(seen sighting) bool { return seen.at == at && seen.given < clock })
	})
}
