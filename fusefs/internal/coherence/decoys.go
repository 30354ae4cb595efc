package coherence

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/proto"
)

// A decoy is a node that stands in for a file in the reply to one lookup, and that the master does
// not know. ESTALE in its place would reach the program from mkdir and link, which do not retry
// (filename_create). Those need only know that the name exists, stat uses the reply's attributes, and
// a rename sends only names and so reaches the master.
//
// LINK and GETXATTR, whose callers may hold a directory's lock, act on the real inode. Any other
// request for a decoy is stale, and the kernel starts the call again, once. So that this gets no decoy,
// the request voids the caller's sightings. Those of a hidden caller may be another's, so it must wait
// until the directories' locks have been free.

const maxRestarts = 1024 // threads that are remembered

type decoy struct {
	inode proto.InodeID
	at    Place // zero if a predecessor made it
	lost  []Place
}

// decoyTable holds the decoys that the kernel has not forgotten.
type decoyTable struct {
	mu     sync.Mutex
	last   uint32
	byNode map[uint64]decoy
}

// isDecoy relies on slot 0 never being used.
func isDecoy(node uint64) bool { return proto.InodeID(node).Slot() == 0 }

func (t *decoyTable) add(ino proto.InodeID, at Place, lost []Place) (node uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.last++
	node = proto.MakeID(0, t.last|1<<31)
	t.byNode[node] = decoy{ino, at, lost}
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

// behind returns the inodes whose decoys were found at some entries.
func (t *decoyTable) behind(entries []Place) (inodes []proto.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, d := range t.byNode {
		if slices.Contains(entries, d.at) {
			inodes = append(inodes, d.inode)
		}
	}
	return inodes
}

// ChangedEntries precedes the reply to a removal or rename. The kernel updates the link count and ctime
// of the inodes that it has found at the entries. For a decoy, the real inode must be told instead.
func (s *Tracker) ChangedEntries(entries ...Place) {
	for _, ino := range s.decoys.behind(entries) {
		s.notify(s.Node(ino), -1, 0)
	}
}

// LinkDecoy precedes ReplyEntry for a LINK, and is like CheckLookup. The kernel applies that reply's size even
// after later writes, which only the inode's lock keeps out. The caller that links a decoy has locked the decoy.
func (s *Tracker) LinkDecoy(ctx *Request, source uint64, entry backend.Entry, attr *client.Attr) (decoy uint64) {
	if !isDecoy(source) {
		return 0
	}
	at := s.placeOf(ctx, entry)
	s.nodes.with(at.Dir, func(*nodeState) { s.dentries.noteDentry(0, at) })
	s.notify(s.Node(attr.Inode), -1, 0)
	return s.decoys.add(attr.Inode, at, nil)
}

// RealInode is Inode for a request that sees through a decoy.
func (s *Tracker) RealInode(node uint64) proto.InodeID {
	if d, ok := s.decoys.get(node); ok {
		return d.inode
	}
	return s.Inode(node)
}

// prepareRestart is called for a request that names a decoy.
func (s dentries) prepareRestart(ctx Request, d decoy) {
	began := s.nodes.clock.Add(1)
	if ctx.Thread != 0 {
		s.nodes.noteRestart(ctx.Thread, began)
		return
	}
	s.nodes.mu.Lock()
	others := slices.Collect(maps.Keys(s.nodes.sweeping))
	s.nodes.mu.Unlock()
	ownDone, othersDone := make(chan struct{}), make(chan struct{})
	go func() {
		if s.weakExpiry && len(d.lost) > 0 {
			s.clearTarget(d.at, began)
		}
		for _, at := range d.lost {
			s.voidSighting(s.Node(d.inode), at, began)
		}
		close(ownDone)
		for _, dir := range others {
			s.noteFree(Place{Dir: dir}, began)
		}
		close(othersDone)
	}()
	s.kernel.WillBlock(ctx.Number)
	waitFor(context.Background(), ownDone, maxReplyWait)
	waitFor(context.Background(), othersDone, calmTime)
}

// noteRestart records that a thread is not between the two lookups of a rename.
func (t *nodeTable) noteRestart(thread uint32, clock uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for other := range t.restarts {
		if len(t.restarts) < maxRestarts {
			break
		}
		delete(t.restarts, other)
	}
	t.restarts[thread] = clock
}

// voidSighting waits for the directory's lock, and forgets a name unless it was given after clock.
func (s dentries) voidSighting(node uint64, at Place, clock uint64) {
	if s.expires {
		s.expireEntry(at.Dir, at.Name) // without a lease it may still be cached
	}
	if !s.noteFree(at, clock) {
		return
	}
	s.nodes.with(node, func(n *nodeState) {
		n.names = slices.DeleteFunc(n.names, func(seen sighting) bool { return seen.at == at && seen.given < clock })
	})
}
