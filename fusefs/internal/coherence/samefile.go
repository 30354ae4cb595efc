package coherence

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/proto"
)

// rename(2) looks up its source and its target with both directories locked, and returns 0 without
// a request if they are the same inode (vfs_rename). If another mount makes that very rename between
// the two lookups, both mounts would succeed. So a lookup gets a decoy (decoys.go), or for a directory
// an alias (aliases.go), if the caller may just have seen the node under a name that it no longer has:
//
//   - The same thread has looked that name up, and the directory's lock has not been free since.
//     Threads outside the mount's PID namespace all count as the same.
//   - Or the name was cached, and the lock has been held ever since its lease was recalled.
//
// Calls such as connect and inotify_add_watch would keep a decoy in place of the file. So a caller that is
// known not to be renaming gets the real node. Its entry expires at once, so a rename cannot reuse it.

const (
	maxSightings = 8                     // per inode
	sweepDelay   = 10 * time.Millisecond // limits how often a sweep takes a directory's lock
)

// sighting is a name under which the kernel got an inode.
type sighting struct {
	at       Place
	first    uint64 // the clock before the first reply with it
	given    uint64 // the clock of the last reply with it
	lookedUp uint64 // of the last such reply to a lookup; 0 if there was none
	thread   uint32 // that looked it up, or severalThreads
}

// dirState is guarded by nodeTable.mu.
type dirState struct {
	cachedNames bool   // since the last probe
	probes      int    // notifications that wait for the directory's lock
	probedAt    uint64 // the clock when the last began
	sightedAt   uint64 // the clock of the last lookup whose entry no recall will end
	freeAt      uint64 // no call that holds the lock has made a lookup before this clock

	// See dirlock.go.
	notifying atomic.Int32
	lastName  string // of the last lookup that found an inode
	clearedAt uint64 // no rename to this directory has looked up its source before this clock

	changer  changer
	change   ownChange
	expiries []*expiry

	shuffles []shuffle // see dentries.go
	openedAt time.Time // by a file handle, whose node the next lookup must then find
}

// dirOf needs nodeTable.mu.
func (n *nodeState) dirOf() *dirState {
	if n.dir == nil {
		n.dir = &dirState{}
	}
	return n.dir
}

// takeSighting removes and returns the sighting at an entry, or a new one. nodeTable.mu is held.
func (n *nodeState) takeSighting(at Place, clock uint64) sighting {
	i := slices.IndexFunc(n.names, func(seen sighting) bool { return seen.at == at })
	if i < 0 {
		return sighting{at: at, first: clock}
	}
	seen := n.names[i]
	n.names = slices.Delete(n.names, i, i+1)
	return seen
}

// sight records that the kernel is given a node at an entry.
func (s *Tracker) sight(ctx *Request, node uint64, at Place, lookedUp, cached bool) {
	thread := ctx.Thread
	if s.leases.CacheTTL() > 0 { // any thread may use the entry, and no recall will come
		thread, lookedUp = severalThreads, true
	}
	s.nodes.with(node, func(n *nodeState) {
		seen := n.takeSighting(at, s.nodes.clock.Load())
		if seen.given = s.nodes.clock.Add(1); lookedUp {
			if seen.lookedUp != 0 && seen.thread != thread {
				thread = severalThreads
			}
			seen.lookedUp, seen.thread = seen.given, thread
		}
		if len(n.names) == maxSightings {
			n.names = slices.Delete(n.names, 0, 1)
		}
		n.names = append(n.names, seen)
		s.recordName(n)
		switch dir := s.nodes.nodes[at.Dir]; {
		case dir != nil && cached:
			dir.dirOf().cachedNames = true
		case dir != nil && lookedUp:
			dir.dirOf().sightedAt, dir.dirOf().lastName = seen.lookedUp, at.Name
			s.sweep(at.Dir, dir.dir)
		}
	})
}

// sweep voids a directory's sightings once their entries have expired and its lock has been free, so
// that later calls get no decoy. nodeTable.mu is held.
func (s *Tracker) sweep(dir uint64, d *dirState) {
	if s.nodes.sweeping[dir] || d.sightedAt <= d.freeAt {
		return
	}
	s.nodes.sweeping[dir] = true
	upTo := d.sightedAt
	time.AfterFunc(s.leases.CacheTTL()+sweepDelay, func() {
		s.dentries.noteFree(Place{Dir: dir}, upTo)
		s.nodes.mu.Lock()
		defer s.nodes.mu.Unlock()
		delete(s.nodes.sweeping, dir)
		if n := s.nodes.nodes[dir]; n != nil && n.dirOf().sightedAt > upTo {
			s.sweep(dir, n.dir)
		}
	})
}

// probe finds out when a directory's lock is free, because its names are about to be stale. Cached
// entries must have expired by now, or a call could take the lock after the probe and still use one.
func (s *Tracker) probe(dir uint64) {
	s.nodes.with(dir, func(n *nodeState) {
		d := n.dir
		if d == nil || !d.cachedNames && (d.sightedAt <= d.freeAt || d.notifying.Load() > 0) {
			return
		}
		began, cached := s.nodes.clock.Add(1), d.cachedNames
		if cached {
			d.cachedNames, d.probes, d.probedAt = false, d.probes+1, began
		}
		go func() {
			s.dentries.noteFree(Place{Dir: dir}, began) // it cannot fail where names are cached
			if cached {
				s.nodes.mu.Lock()
				defer s.nodes.mu.Unlock()
				d.probes--
			}
		}()
	})
}

// mayMatter reports whether a call in progress may have used a sighting. nodeTable.mu is held.
func (s *Tracker) mayMatter(seen sighting) bool {
	dir := s.nodes.nodes[seen.at.Dir]
	return dir != nil && (dir.dirOf().probes > 0 || seen.lookedUp > dir.dir.freeAt)
}

// sightedBy returns the entries at which a thread's present call may have found a node, before its
// lookup in the directory target.
func (s dentries) sightedBy(thread uint32, node, target uint64) (found []Place) {
	s.nodes.with(node, func(n *nodeState) {
		restart := s.nodes.restarts[thread]
		if t := s.nodes.nodes[target]; t != nil && t.dir != nil {
			restart = max(restart, t.dir.clearedAt)
		}
		for _, seen := range n.names {
			dir := s.nodes.nodes[seen.at.Dir]
			if dir == nil {
				continue
			}
			own := seen.thread == thread || seen.thread == severalThreads
			if d := dir.dirOf(); d.probes > 0 && d.probedAt > restart || own && seen.lookedUp > max(d.freeAt, restart) {
				found = append(found, seen.at)
			}
		}
	})
	return found
}

// lostNames returns the names at which the caller may just have found a node whose inode has lost them.
func (s dentries) lostNames(ctx *Request, node uint64, at Place, attr *client.Attr) []Place {
	lost := slices.DeleteFunc(s.sightedBy(ctx.Thread, node, at.Dir), func(other Place) bool {
		switch {
		case other.Name == at.Name && s.Inode(other.Dir) == s.Inode(at.Dir):
			return true
		case attr.IsDir(): // the kernel cannot move it to another parent during a rename
			return other.Dir != at.Dir
		case attr.Nlink == 1:
			return false
		}
		link, err := s.leases.Find(ctx.Context, backend.Privileged, s.Inode(other.Dir), other.Name)
		return err == nil && link.Inode == attr.Inode
	})
	if s.sightedBeforeCrash(ctx, node, at) {
		lost = append(lost, Place{at.Dir, noName})
	}
	ctx.newName = ctx.newName || len(lost) > 0
	if len(lost) == 0 || s.threads.InRename(ctx.Thread) == procfs.No {
		return nil
	}
	return lost
}

// mistakable returns the nodes of a directory that a rename may just have found as its source.
func (s dentries) mistakable(ctx *Request, at Place, attr *client.Attr) []uint64 {
	s.nodes.mu.Lock()
	nodes := s.usableNodes(attr.Inode)
	s.nodes.mu.Unlock()
	return slices.DeleteFunc(nodes, func(node uint64) bool { return s.lostNames(ctx, node, at, attr) == nil })
}

// CheckLookup precedes ReplyEntry for a LOOKUP. If it returns a decoy, that is the reply's node, and
// ReplyEntry is not called.
func (s *Tracker) CheckLookup(ctx *Request, entry backend.Entry, attr *client.Attr) (decoy uint64) {
	if attr.IsDir() {
		return 0
	}
	node, at := s.Node(attr.Inode), s.placeOf(ctx, entry)
	if lost := append(s.dentries.lostNames(ctx, node, at, attr), s.removals.lastLinks(ctx, node, at)...); lost != nil {
		decoy = s.decoys.add(attr.Inode, at, lost)
	}
	s.nodes.with(at.Dir, func(*nodeState) { s.dentries.noteDentry(0, at) })
	return decoy
}

// Renamed precedes the reply to a rename that has moved an inode, and with it a dentry and its timeout.
func (s *Tracker) Renamed(ctx *Request, ino proto.InodeID, from, to Place) {
	s.awaitMisnamed(ctx, from, ino)
	node, held := s.Node(ino), ctx.held[from]
	if s.Inode(held) == ino {
		node = held
	}
	s.nodes.with(to.Dir, func(*nodeState) { s.nodes.moveDentry(held, to) })
	s.nodes.with(node, func(n *nodeState) { n.takeSighting(from, 0) })
	s.sight(ctx, node, to, false, s.expires)
	s.cancelOlderAttrs(ctx, node)
	if isAlias(to.Dir) && !isAlias(from.Dir) {
		s.expireMoved(ctx, to.Dir, movedEntry{to.Name, s.now().Add(oldEntryLifetime)})
	}
}
