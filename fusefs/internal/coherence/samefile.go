package coherence

import (
	"slices"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/proto"
)

// rename(2) looks up its source and its target with both directories locked, and returns 0 without
// a request if they are the same inode (vfs_rename). If another mount makes that very rename between
// the two lookups, both mounts would succeed. So a lookup gets a decoy (decoys.go) if the caller may
// just have seen the inode under a name that it no longer has:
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
	at       backend.Entry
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
	lastName  string // of the last lookup that found an inode
	clearedAt uint64 // no rename to this directory has looked up its source before this clock

	changer  changer
	change   ownChange
	expiries []*expiry

	forgotten chan struct{} // closed when the last invalidation of an entry has ended; see moved.go
}

// dirOf needs nodeTable.mu.
func (n *nodeState) dirOf() *dirState {
	if n.dir == nil {
		n.dir = &dirState{}
	}
	return n.dir
}

// takeSighting removes and returns the sighting at an entry, or a new one. nodeTable.mu is held.
func (n *nodeState) takeSighting(at backend.Entry) sighting {
	i := slices.IndexFunc(n.names, func(seen sighting) bool { return seen.at == at })
	if i < 0 {
		return sighting{at: at}
	}
	seen := n.names[i]
	n.names = slices.Delete(n.names, i, i+1)
	return seen
}

// sight records that the kernel is given a node at an entry.
func (s *Tracker) sight(ctx *Request, node uint64, at backend.Entry, lookedUp, cached bool) {
	thread := ctx.Thread
	if s.leases.CacheTTL() > 0 { // any thread may use the entry, and no recall will come
		thread, lookedUp = severalThreads, true
	}
	s.nodes.with(node, func(n *nodeState) {
		seen := n.takeSighting(at)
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
		switch dir := s.nodes.nodes[s.Node(at.Dir)]; {
		case dir != nil && cached:
			dir.dirOf().cachedNames = true
		case dir != nil && lookedUp:
			dir.dirOf().sightedAt, dir.dirOf().lastName = seen.lookedUp, at.Name
			s.sweep(s.Node(at.Dir), dir.dir)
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
		if s.awaitLock(dir, "") {
			s.nodes.wasFree(dir, upTo)
		}
		s.nodes.mu.Lock()
		defer s.nodes.mu.Unlock()
		delete(s.nodes.sweeping, dir)
		if n := s.nodes.nodes[dir]; n != nil && n.dirOf().sightedAt > upTo {
			s.sweep(dir, n.dir)
		}
	})
}

// wasFree records that a directory's lock has been free since clock.
func (t *nodeTable) wasFree(dir, clock uint64) {
	t.with(dir, func(n *nodeState) { n.dirOf().freeAt = max(n.dirOf().freeAt, clock) })
}

// probe finds out when a directory's lock is free, because its cached entries are about to be stale.
// They must have expired by now, or a call could take the lock after the probe and still use one.
func (s *Tracker) probe(dir uint64) {
	s.nodes.with(dir, func(n *nodeState) {
		if n.dir == nil || !n.dir.cachedNames {
			return
		}
		n.dir.cachedNames, n.dir.probes, n.dir.probedAt = false, n.dir.probes+1, s.nodes.clock.Add(1)
		go func(began uint64) {
			s.awaitLock(dir, "") // it cannot fail where names are cached
			s.nodes.mu.Lock()
			defer s.nodes.mu.Unlock()
			n.dir.probes, n.dir.freeAt = n.dir.probes-1, max(n.dir.freeAt, began)
		}(n.dir.probedAt)
	})
}

// mayMatter reports whether a call in progress may have used a sighting. nodeTable.mu is held.
func (s *Tracker) mayMatter(seen sighting) bool {
	dir := s.nodes.nodes[s.Node(seen.at.Dir)]
	return dir != nil && (dir.dirOf().probes > 0 || seen.lookedUp > dir.dir.freeAt)
}

// sightedBy returns the entries at which a thread's present call may have found a node, before its
// lookup in the directory target.
func (s *Tracker) sightedBy(thread uint32, node, target uint64) (found []backend.Entry) {
	s.nodes.with(node, func(n *nodeState) {
		restart := s.nodes.restarts[thread].at
		if t := s.nodes.nodes[target]; t != nil && t.dir != nil {
			restart = max(restart, t.dir.clearedAt)
		}
		for _, seen := range n.names {
			dir := s.nodes.nodes[s.Node(seen.at.Dir)]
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

// lostNames returns the names at which the caller may just have found an inode that has lost them.
func (s *Tracker) lostNames(ctx *Request, at backend.Entry, attr *client.Attr) []backend.Entry {
	return slices.DeleteFunc(s.sightedBy(ctx.Thread, s.Node(attr.Inode), s.Node(at.Dir)), func(other backend.Entry) bool {
		switch {
		case other == at:
			return true
		case attr.IsDir(): // the kernel itself refuses to move it to another parent during a rename
			return other.Dir != at.Dir
		case attr.Nlink == 1:
			return false
		}
		link, err := s.leases.Find(ctx.Context, backend.Privileged, other.Dir, other.Name)
		return err == nil && link.Inode == attr.Inode
	})
}

// CheckLookup precedes ReplyEntry for a LOOKUP. If it returns a decoy, that is the reply's node, and
// ReplyEntry is not called.
func (s *Tracker) CheckLookup(ctx *Request, at backend.Entry, attr *client.Attr) (decoy uint64) {
	movable := !attr.IsDir() || s.prepareMove(ctx, at, attr.Inode)
	lost := s.lostNames(ctx, at, attr)
	if s.sightedBeforeCrash(ctx, s.Node(attr.Inode), at) {
		lost = append(lost, backend.Entry{Dir: at.Dir, Name: noName})
	}
	ctx.newName = len(lost) > 0
	if !movable || ctx.newName && s.threads.InRename(ctx.Thread) != procfs.No {
		decoy = s.decoys.add(attr.Inode, at, lost, s.nodes.clock.Add(1))
		s.nodes.noteDentry(decoy, at, false)
	}
	return decoy
}

// Renamed precedes the reply to a rename that has moved an inode's dentry, with its timeout.
func (s *Tracker) Renamed(ctx *Request, ino proto.InodeID, from, to backend.Entry) {
	s.awaitMisnamed(ctx, from, ino)
	node := s.Node(ino)
	s.nodes.with(node, func(n *nodeState) { n.takeSighting(from) })
	s.nodes.moveDentry(ctx.held, from, to)
	s.sight(ctx, node, to, false, s.expires)
	s.cancelOlderAttrs(ctx, node)
}
