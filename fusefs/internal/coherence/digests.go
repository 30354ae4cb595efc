package coherence

import (
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/internal/succession"
)

// A crash can fall between the two lookups of a rename (samefile.go), and loses the sightings. So each
// node's record in shared memory has a digest of the name under which the kernel got it last. If a
// successor finds the node under another name, the lookup gets a decoy, unless the lock of its
// directory has been free since the predecessor's entries expired.

const (
	digestBit    = 1 << 63 // tells a digest from a lookup count
	severalNames = digestBit

	oldEntryLifetime = succession.MaxEntryTTL + 100*time.Millisecond // the kernel rounds timeouts up
)

func digestOf(at backend.Entry) uint64 {
	return (xxhash.Sum64String(at.Name) ^ uint64(at.Dir)) | digestBit
}

// recordName stores the digest of a node's sightings. nodeTable.mu is held.
func (s *Tracker) recordName(n *nodeState) {
	last := len(n.names) - 1
	if last < 0 {
		return
	}
	digest := digestOf(n.names[last].at)
	// A file's other names may still be cached, but a directory has only one dentry.
	if last > 0 && n.dentry == nil || slices.ContainsFunc(n.names[:last], s.mayMatter) {
		digest = severalNames
	}
	s.nodes.records.Set(n.record, succession.NodeName, digest)
}

// inheritDigests follows a crash, and starts to sweep the directories. nodeTable.mu is held.
func (s *Tracker) inheritDigests() {
	t := &s.nodes
	var maybeDirs []uint64
	for id, n := range t.nodes {
		if word := t.records.Get(n.record, succession.NodeName); word&digestBit != 0 {
			n.oldName = word
		}
		if !n.isOpen() {
			n.unswept, maybeDirs = true, append(maybeDirs, id)
		}
	}
	t.oldEntries = true
	t.fences.Add(1) // a handover has no digests, so it must wait
	time.AfterFunc(oldEntryLifetime, func() {
		defer t.fences.Add(-1)
		t.mu.Lock()
		t.oldEntries = false
		t.mu.Unlock()
		for _, id := range maybeDirs {
			if s.awaitLock(id, "") {
				t.with(id, func(n *nodeState) { n.unswept = false })
			}
		}
	})
}

// sightedBeforeCrash reports whether the caller may have got a node from a crashed predecessor, under
// another name than at.
func (s *Tracker) sightedBeforeCrash(ctx *Request, node uint64, at backend.Entry) (may bool) {
	t, dir, oldEntries := &s.nodes, s.Node(at.Dir), false
	t.with(node, func(n *nodeState) {
		if n.oldName == 0 || n.oldName == digestOf(at) || t.restarts[ctx.Thread].at != 0 {
			return
		}
		if d := t.nodes[dir]; d != nil && (d.unswept || t.oldEntries) {
			may, oldEntries = d.dirOf().freeAt == 0 && d.dir.clearedAt == 0, t.oldEntries
		}
	})
	// With leases, the client has waited out the old entries before it found the node.
	if !may || oldEntries && s.leases.CacheTTL() > 0 {
		return may
	}
	// A caller that only revalidates a hard link holds no lock, and should keep its dentry.
	free, began := make(chan struct{}), t.clock.Add(1)
	go func() {
		if s.awaitLock(dir, at.Name) {
			t.wasFree(dir, began)
			close(free)
		}
	}()
	s.kernel.WillBlock(ctx.Number)
	return !waitFor(ctx, free, forgetWait)
}
