package coherence

import (
	"slices"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/proto"
)

// rename(2) looks up its source and its target with both directories locked, and returns 0 without
// a request if they are the same inode (vfs_rename). If another mount makes that very rename between
// the two lookups, both mounts would succeed. So a lookup is refused if the caller may just have seen
// the inode under a name that it no longer has:
//
//   - The same thread has looked that name up, and the directory's lock has not been taken since.
//   - Or the name was cached, and the lock has been held ever since its lease was recalled.
//
// The refusal is a decoy: an inode that the master does not know. ESTALE would reach the program from
// mkdir and link, which do not retry (filename_create). Those need only know that the name exists, and
// a rename sends only names and so reaches the master. Any other use of the decoy is stale, and the
// kernel starts the call again. The refusal lasts until the thread checks the directory's permissions
// again, for which its attributes are uncacheable meanwhile. From then on older sightings do not count.

const (
	maxRefusals = 1024                  // threads
	refusalTime = 10 * time.Second      // for which a thread is expected to restart
	sweepDelay  = 10 * time.Millisecond // limits how often a sweep takes a directory's lock
)

// sighting is a name under which the kernel got an inode.
type sighting struct {
	at     backend.Entry
	thread uint32 // that looked it up, or severalThreads
	clock  uint64 // of that lookup; 0 if there was none
}

// dirState is guarded by nodeTable.mu.
type dirState struct {
	cachedNames bool   // since the last probe
	probes      int    // notifications that wait for the directory's lock
	probedAt    uint64 // the clock when the last began
	refusals    int    // whose threads have not restarted
	sweeping    bool
	sightedAt   uint64 // the clock of the last lookup whose entry no recall will end
	freeAt      uint64 // no call that holds the lock has made a lookup before this clock

	changer  changer
	expiries []*expiry
}

// refusal is a thread's last refused lookup.
type refusal struct {
	dir    *dirState // nil once the thread has restarted
	clock  uint64
	voided uint64 // sightings up to this clock are from earlier calls
	at     time.Time
}

func (r *refusal) end() {
	if r.dir != nil {
		r.dir.refusals--
		r.dir = nil
	}
}

// dirOf needs nodeTable.mu.
func (n *nodeState) dirOf() *dirState {
	if n.dir == nil {
		n.dir = &dirState{}
	}
	return n.dir
}

// sight records that the kernel is given a node at an entry.
func (s *Tracker) sight(ctx *Request, node uint64, at backend.Entry, lookedUp, cached bool) {
	now := sighting{at: at, thread: ctx.Thread}
	if s.leases.CacheTTL() > 0 { // any thread may use the entry, and no recall will come
		now.thread, lookedUp = severalThreads, true
	}
	s.nodes.with(node, func(n *nodeState) {
		dir := s.nodes.nodes[s.Node(at.Dir)]
		if dir != nil && cached {
			dir.dirOf().cachedNames = true
		}
		last := &n.names[0]
		switch {
		case last.at != at:
			n.names[1] = *last
		case !lookedUp:
			return
		case last.clock != 0 && last.thread != now.thread:
			now.thread = severalThreads
		}
		if *last = now; lookedUp {
			last.clock = s.nodes.clock.Add(1)
		}
		if dir != nil && lookedUp && !cached {
			dir.dirOf().sightedAt = last.clock
			s.sweep(s.Node(at.Dir), dir.dir)
		}
	})
}

// sweep voids a directory's sightings once their entries have expired and its lock has been free, so
// that later calls get no decoy. nodeTable.mu is held.
func (s *Tracker) sweep(dir uint64, d *dirState) {
	if d.sweeping || d.sightedAt <= d.freeAt {
		return
	}
	d.sweeping = true
	upTo := d.sightedAt
	time.AfterFunc(s.leases.CacheTTL()+sweepDelay, func() {
		s.awaitLock(dir)
		s.nodes.mu.Lock()
		defer s.nodes.mu.Unlock()
		d.sweeping, d.freeAt = false, max(d.freeAt, upTo)
		s.sweep(dir, d)
	})
}

// awaitLock returns when a directory's lock has been free. No entry has the name that it expires.
func (s *Tracker) awaitLock(dir uint64) { s.kernel.ExpireEntry(dir, "/") }

// probe finds out when a directory's lock is free, because its cached entries are about to be stale.
func (s *Tracker) probe(dir uint64) {
	s.nodes.with(dir, func(n *nodeState) {
		if n.dir == nil || !n.dir.cachedNames {
			return
		}
		n.dir.cachedNames, n.dir.probes, n.dir.probedAt = false, n.dir.probes+1, s.nodes.clock.Add(1)
		go func(began uint64) {
			s.awaitLock(dir)
			s.nodes.mu.Lock()
			defer s.nodes.mu.Unlock()
			n.dir.probes, n.dir.freeAt = n.dir.probes-1, max(n.dir.freeAt, began)
		}(n.dir.probedAt)
	})
}

// rivals returns the other entries at which a thread's present call may have found a node.
func (s *Tracker) rivals(thread uint32, at backend.Entry, attr *client.Attr) (found []backend.Entry) {
	s.nodes.with(s.Node(attr.Inode), func(n *nodeState) {
		for _, seen := range n.names {
			// The kernel itself refuses to move a directory to another parent during a rename.
			if seen.at == at || seen.at.Dir == 0 || attr.IsDir() && seen.at.Dir != at.Dir {
				continue
			}
			dir, since, voided := s.nodes.nodes[s.Node(seen.at.Dir)], uint64(0), uint64(0)
			if dir == nil {
				continue
			}
			if (seen.thread == thread || seen.thread == severalThreads) && seen.clock > max(dir.changedAt, dir.dirOf().freeAt) {
				since = seen.clock
			}
			if dir.dirOf().probes > 0 {
				since = max(since, dir.dir.probedAt)
			}
			if r := s.nodes.refusals[thread]; r != nil {
				voided = r.voided
			}
			if since > voided {
				found = append(found, seen.at)
			}
		}
	})
	return found
}

// CheckLookup precedes ReplyEntry for a LOOKUP. If it returns a decoy, that is the reply's node, and
// neither its entry nor its lookup counts.
func (s *Tracker) CheckLookup(ctx *Request, at backend.Entry, attr *client.Attr) (decoy uint64) {
	if (!attr.IsDir() || s.prepareMove(ctx, at, attr.Inode)) && !slices.ContainsFunc(s.rivals(ctx.Thread, at, attr), func(rival backend.Entry) bool {
		if attr.IsDir() || attr.Nlink == 1 {
			return true
		}
		link, err := s.leases.Find(ctx.Context, backend.Privileged, rival.Dir, rival.Name)
		return err != nil || link.Inode != attr.Inode
	}) {
		return 0
	}
	s.refuse(ctx.Thread, s.Node(at.Dir))
	s.notify(s.Node(at.Dir), -1, 0)
	return proto.MakeID(0, s.decoys.Add(1)|1<<31) // slot 0 is never used
}

// refuse records that a thread has got a decoy.
func (s *Tracker) refuse(thread uint32, dir uint64) {
	t := &s.nodes
	t.with(dir, func(n *nodeState) {
		if t.refusals[thread] == nil {
			for other, r := range t.refusals {
				if len(t.refusals) >= maxRefusals {
					r.end()
					delete(t.refusals, other)
				}
			}
			t.refusals[thread] = &refusal{}
		}
		r := t.refusals[thread]
		r.end()
		r.dir, r.clock, r.at = n.dirOf(), t.clock.Add(1), s.now()
		r.dir.refusals++
	})
}

// noteRestart is called for a GETATTR, which no thread sends between the lookups of a rename.
func (s *Tracker) noteRestart(ctx *Request, node uint64) {
	s.nodes.with(node, func(n *nodeState) {
		if n.dir == nil || n.dir.refusals == 0 {
			return
		}
		now := s.now()
		for thread, r := range s.nodes.refusals {
			if r.dir == n.dir && (thread == ctx.Thread || now.Sub(r.at) > refusalTime) {
				r.end()
				r.voided = r.clock
			}
		}
	})
}

// Renamed precedes the reply to a rename that has moved an inode's dentry, with its timeout.
func (s *Tracker) Renamed(ctx *Request, ino proto.InodeID, from, to backend.Entry) {
	s.awaitMisnamed(ctx, from, ino)
	node := s.Node(ino)
	s.nodes.with(node, func(n *nodeState) { n.names = [2]sighting{} })
	s.sight(ctx, node, to, false, s.expires)
}
