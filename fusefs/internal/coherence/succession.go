package coherence

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// A successor does not know under which leases the kernel's caches were filled, so it treats them as
// after a lost session. It drops the pages of open files before it greets the master, and those of any
// other file before the next open returns. A predecessor that hands over has left no attributes.
//
// It also names the files that have no pages, and these get no notification. That would make the kernel
// ignore the replies to all requests that waited during the restart, so SEEK_END would miss another
// mount's truncation (filesize.go).
//
// After a crash the lookup counts are unknown. They start at zero, because one that is too high would
// make recalls wait for a reply that never comes.

const parallelDiscards = 64

// Keep records the nodes in a store, and takes over those of a predecessor. It precedes all requests.
func (s *Tracker) Keep(store *succession.Store, from *succession.Handover) {
	t := &s.nodes
	t.records = store.Nodes
	s.bases.Keep(store)
	s.deferredPages, s.firstOrder = store.Deferred, store.FirstNumber()
	for r, id := range t.records.All() {
		n := &nodeState{record: r, inherited: true, oldPages: true, ownerMoved: true, noSec: true}
		t.addAlias(id)
		if t.nodes[id] = n; from != nil {
			n.lookups = t.records.Get(r, succession.NodeLookups)
			if d, ok := from.Dentries[id]; ok {
				s.dentries.inheritDentry(id, d)
			}
		}
	}
	s.decoys.last = uint32(store.Generation) << 22
	if from != nil {
		for node, ino := range from.Decoys {
			s.decoys.byNode[node] = decoy{inode: proto.InodeID(ino)}
		}
	}
}

// The kernel keeps its expired dentries through a restart, so they can still be in the way of a move.

func (d *lastDentry) handOver() succession.Dentry {
	to := succession.Dentry{Dir: d.at.Dir, Name: d.at.Name}
	if d.unsure {
		to.FormerDir, to.FormerName = d.former.Dir, d.former.Name
	}
	return to
}

func (s dentries) inheritDentry(node uint64, from succession.Dentry) {
	s.nodes.moveDentry(node, Place{s.Node(proto.InodeID(from.Dir)), from.Name})
	d := s.nodes.nodes[node].dentry
	d.former, d.unsure = Place{s.Node(proto.InodeID(from.FormerDir)), from.FormerName}, from.FormerDir != 0
}

// A restart can fall between the two lookups of a rename; see samefile.go.

// appendSightings adds those of a node that may still matter. nodeTable.mu is held.
func (s *Tracker) appendSightings(list []succession.Sighting, id uint64, n *nodeState) []succession.Sighting {
	for _, seen := range n.names {
		if s.mayMatter(seen) {
			list = append(list, succession.Sighting{Node: id, Dir: seen.at.Dir, Name: seen.at.Name})
		}
	}
	return list
}

// inheritSighting counts it for all threads, until the directory's lock is free. nodeTable.mu is held.
func (s *Tracker) inheritSighting(seen succession.Sighting) {
	at := Place{s.Node(proto.InodeID(seen.Dir)), seen.Name}
	n, dir := s.nodes.nodes[seen.Node], s.nodes.nodes[at.Dir]
	if n == nil || dir == nil {
		return
	}
	now := s.nodes.clock.Add(1)
	n.names = append(n.names, sighting{at: at, given: now, lookedUp: now, thread: severalThreads})
	dir.dirOf().sightedAt, dir.dirOf().lastName = now, at.Name
	s.sweep(at.Dir, dir.dir)
}

// InheritHandle is Open for a handle that a predecessor opened with these FOPEN flags.
func (s *Tracker) InheritHandle(node uint64, file File, flags, openFlags uint32) *Handle {
	h := &Handle{node: node, file: file, flags: flags, OpenFlags: openFlags, bypasses: openFlags&fuse.FOPEN_DIRECT_IO != 0}
	if flags&unix.O_ACCMODE == unix.O_RDWR {
		s.bases.Open(node)
	}
	s.nodes.countHandle(h, 1)
	return h
}

// InheritFiles follows all calls of InheritHandle. It returns the function that empties the caches.
func (s *Tracker) InheritFiles(from *succession.Handover) (invalidate func(context.Context)) {
	known := map[uint64]succession.File{}
	if from != nil {
		for _, f := range from.Files {
			known[f.Node] = f
		}
	} else {
		s.bases.Recover()
	}
	var open, others, sighted []uint64
	t := &s.nodes
	t.mu.Lock()
	defer t.mu.Unlock()
	if from != nil {
		sighted = slices.Collect(maps.Keys(from.Dentries))
		for _, seen := range from.Sightings {
			s.inheritSighting(seen)
			sighted = append(sighted, seen.Node)
		}
	} else {
		s.inheritDigests()
	}
	for id, n := range t.nodes {
		if !n.isOpen() {
			if from == nil {
				others = append(others, id)
			}
			continue
		}
		f, ok := known[id]
		f.Bases.Lost = f.Bases.Lost || !ok
		n.size, n.maxSize, n.change, n.access = f.Size, f.MaxSize, f.Change, access{f.Mode, f.UID, f.GID}
		if n.likelySize, n.offsets.unknown = f.MaxSize, true; !ok { // any page may have stores; see cropWriteBack
			n.likelySize = unknownSize
		}
		n.oldPages, n.pages.used, n.pages.read, n.pages.mapped = false, true, true, f.Mapped
		if s.bases.Import(id, f.Bases); s.bases.Writable(id) {
			t.unowned[id] = t.clock.Add(1)
		}
		if f.Failed {
			s.noteFailure(id, errEarlierWriteBack)
		}
		if f.NoPages {
			s.bases.BeginDrop(id)() // the predecessor has dropped them, and no other drop will say so
		} else {
			n.pages.filledAt, open = t.clock.Add(1), append(open, id)
		}
	}
	return func(ctx context.Context) {
		for _, node := range sighted { // until the handover is discarded, the records must hold its counts
			t.with(node, s.recordName)
		}
		for _, node := range others {
			if s.notify(node, -1, 0) == fuse.ENOENT {
				t.forget(node, 0) // the predecessor has read its FORGET
			}
		}
		syncx.Each(open, parallelDiscards, func(_ int, node uint64) { s.Discard(ctx, s.Inode(node)) })
	}
}

// DropInherited writes back and drops the pages that a predecessor may have left.
func (s *Tracker) DropInherited(node uint64) {
	empty := false
	if s.nodes.with(node, func(*nodeState) { empty = s.nodes.pagesOf(node).isEmpty() }); !empty {
		s.dropAll(node)
	}
	s.awaitWriteBacks(node)
}

// noteOldPages precedes an open, and marks the pages of a predecessor as stale.
func (t *nodeTable) noteOldPages(id uint64) {
	t.with(id, func(n *nodeState) {
		if n.oldPages {
			p := t.pagesOf(id)
			n.oldPages, p.used, p.stale, p.filledAt = false, true, p.stale+1, t.clock.Add(1)
		}
	})
}

// DropOpenFiles drops the pages of open files while requests are served, so that few bases are handed
// over and the successor has little to drop. That only shortens the pause, so it waits only briefly.
func (s *Tracker) DropOpenFiles(ctx context.Context) {
	var open []uint64
	s.nodes.mu.Lock()
	for id, n := range s.nodes.nodes {
		if n.isOpen() && !n.pages.isEmpty() {
			open = append(open, id)
		}
	}
	s.nodes.mu.Unlock()
	done := make(chan struct{})
	go func() {
		defer close(done)
		syncx.Each(open, parallelDiscards, func(_ int, node uint64) {
			s.awaitUnapplied(ctx, node)
			s.dropAll(node)
		})
	}()
	waitFor(ctx, done, time.Second)
}

// AwaitFences waits until no directory is fenced, or ctx ends. Requests must be served meanwhile,
// because an expiry queues for the directory's lock behind every call that changes the directory.
func (s *Tracker) AwaitFences(ctx context.Context) {
	for delays := pollBackoff.Start(); s.nodes.fences.Load() > 0 && delays.Wait(ctx) == nil; {
	}
}

// HandOver describes the kernel's caches to a successor. No request is in progress.
func (s *Tracker) HandOver(to *succession.Handover) error {
	if s.nodes.fences.Load() > 0 {
		return errors.New("the kernel has yet to invalidate directory entries")
	}
	pinned := false
	s.appendPins.Range(func(any, any) bool {
		pinned = true
		return false
	})
	if pinned {
		return errors.New("an append is half done")
	}
	s.decoys.mu.Lock()
	to.Decoys = map[uint64]uint64{}
	for node, d := range s.decoys.byNode {
		to.Decoys[node] = uint64(d.inode)
	}
	s.decoys.mu.Unlock()
	t := &s.nodes
	t.mu.Lock()
	defer t.mu.Unlock()
	to.Dentries = map[uint64]succession.Dentry{}
	for id, n := range t.nodes {
		if n.dentry != nil {
			to.Dentries[id] = n.dentry.handOver()
		}
		to.Sightings = s.appendSightings(to.Sightings, id, n)
		if t.records.Set(n.record, succession.NodeLookups, n.lookups); n.isOpen() {
			to.Files = append(to.Files, succession.File{
				Node: id, Size: n.size, MaxSize: n.maxSize, Change: n.change, Mode: n.access.mode, UID: n.access.uid, GID: n.access.gid,
				Mapped: n.pages.mapped, NoPages: n.pages.isEmpty(), Bases: s.bases.Export(id), Failed: n.pages.unreported != 0,
			})
		}
	}
	return nil
}
