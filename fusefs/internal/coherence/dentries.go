package coherence

import (
	"slices"
	"time"

	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/proto"
)

// A directory's node has one dentry, and the mount follows where that is. A lookup's reply moves it, unless
// the lookup only revalidates another dentry, which the request does not show. A rename moves the dentry
// that the kernel has looked up, even if another mount has since given that name to another inode.

const maxShuffles = 256 // per directory

// dentries is the part of a Tracker that follows dentries and chooses their nodes.
type dentries struct{ *Tracker }

// Place is a name in a node.
type Place struct {
	Dir  uint64
	Name string
}

func (s *Tracker) placeOf(ctx *Request, at backend.Entry) Place {
	return Place{s.NodeIn(ctx, at.Dir), at.Name}
}

// lastDentry is where the kernel has a directory's node.
type lastDentry struct {
	at        Place     // where it was given last
	givenAt   uint64    // the clock then
	former    Place     // where it may have stayed, if unsure
	unsure    bool      // of its parent
	foundAt   time.Time // when a lookup showed that some dentry is at at; see dentries.confirm
	forgotten bool      // see dentries.forgetDentries
}

// origin is the last place where the dentry is known to have been.
func (d *lastDentry) origin() Place {
	if d.unsure {
		return d.former
	}
	return d.at
}

func (d *lastDentry) doubt() {
	d.former, d.unsure, d.foundAt = d.origin(), true, time.Time{}
}

// shuffle is a name that a node has gained or lost by another mount's change.
type shuffle struct {
	name        string
	node, clock uint64
	at          time.Time
}

// noteDentry records that the kernel gets a node at a place. node is 0 for a file. nodeTable.mu is held.
func (s dentries) noteDentry(node uint64, at Place) {
	t := &s.nodes
	if old := t.subdirs[at]; old != 0 && old != node {
		s.noteShuffle(old, at)
		delete(t.subdirs, at)
	}
	if node == 0 {
		return
	}
	if d := t.nodes[node].dentry; d != nil && t.subdirs[at] != node {
		s.noteShuffle(node, d.at)
		s.noteShuffle(node, at)
		if d.at.Dir != at.Dir {
			d.doubt()
		}
	}
	if t.subdirs[at] != node {
		t.moveDentry(node, at)
	}
	t.nodes[node].dentry.givenAt = t.clock.Add(1)
}

// noteShuffle keeps a shuffle until the directory's lock has been free and entries have timed out. nodeTable.mu is held.
func (s dentries) noteShuffle(node uint64, at Place) {
	if n := s.nodes.nodes[at.Dir]; n != nil {
		d := n.dirOf()
		d.sightedAt = s.nodes.clock.Add(1)
		d.shuffles = append(d.shuffles[max(0, len(d.shuffles)+1-maxShuffles):], shuffle{at.Name, node, d.sightedAt, s.now()})
		s.sweep(at.Dir, d)
	}
}

// moveDentry needs t.mu.
func (t *nodeTable) moveDentry(node uint64, to Place) {
	n := t.nodes[node]
	if n == nil {
		delete(t.subdirs, to)
		return
	}
	if n.dentry == nil {
		n.dentry = &lastDentry{}
	}
	t.dropSubdir(node, n)
	t.subdirs[to], n.dentry.at, n.dentry.foundAt, n.dentry.forgotten = node, to, time.Time{}, false
}

// dropSubdir needs t.mu.
func (t *nodeTable) dropSubdir(node uint64, n *nodeState) {
	if n.dentry != nil && t.subdirs[n.dentry.at] == node {
		delete(t.subdirs, n.dentry.at)
	}
}

// heldAt returns the directory that a change in progress has probably found at a place, or 0. Those that
// it may have found instead become unsure.
func (s dentries) heldAt(at Place) (probable uint64, possible []uint64) {
	t := &s.nodes
	t.with(at.Dir, func(dir *nodeState) {
		d := dir.dirOf()
		d.shuffles = slices.DeleteFunc(d.shuffles, func(old shuffle) bool { return old.clock <= d.freeAt && !s.isRecent(old.at) })
		for _, other := range d.shuffles {
			if n := t.nodes[other.node]; other.name == at.Name && n != nil && n.dentry != nil {
				n.dentry.doubt()
				possible = append(possible, other.node)
			}
		}
		probable = t.subdirs[at]
	})
	return probable, possible
}

// confirm finds out whether an unsure node has arrived where a lookup finds it again. A free lock shows that
// there is a dentry to revalidate. If that is another node's, the kernel answers the reply with a FORGET.
func (s dentries) confirm(ctx *Request, at Place, ino proto.InodeID) {
	t, probe := &s.nodes, false
	var d *lastDentry
	t.with(at.Dir, func(*nodeState) {
		s.inheritDentries(s.nodesOf(ino), at)
		if node := t.subdirs[at]; s.Inode(node) == ino {
			d = t.nodes[node].dentry
			d.unsure = d.unsure && (d.foundAt.IsZero() || s.now().Sub(d.foundAt) < moveWait)
			probe = d.unsure && !t.revalidates(ctx, at.Dir)
		}
	})
	if probe && s.isUnlocked(ctx, at) {
		t.with(at.Dir, func(*nodeState) {
			if d.at == at && d.foundAt.IsZero() {
				d.foundAt = s.now()
			}
		})
	}
}

// revalidates reports whether a lookup is known not to hold its directory's lock. Its reply then moves
// nothing. t.mu is held.
func (t *nodeTable) revalidates(ctx *Request, dir uint64) bool {
	n := t.nodes[dir]
	return n != nil && n.dir != nil && (n.dir.changer.active > 0 || n.dir.freeAt > ctx.began)
}

// usableNodes is nodesOf without the dead ones. nodeTable.mu is held.
func (s dentries) usableNodes(ino proto.InodeID) []uint64 {
	return slices.DeleteFunc(s.nodesOf(ino), func(node uint64) bool { return s.nodes.nodes[node].dead })
}

// fits reports whether the kernel can put a node at a place without taking locks. t.mu is held.
func (t *nodeTable) fits(node uint64, at Place) bool {
	d := t.nodes[node].dentry
	return d == nil || d.at.Dir == at.Dir && !d.unsure
}

// isAbove reports whether the kernel has a node among the ancestors of a directory. t.mu is held.
func (t *nodeTable) isAbove(node, dir uint64) bool {
	for depth := 0; dir != node && dir != 0 && depth < maxDepth; depth++ {
		at, _ := t.lastName(dir)
		dir = at.Dir
	}
	return dir == node
}
