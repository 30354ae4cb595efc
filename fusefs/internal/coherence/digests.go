package coherence

import (
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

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

func digestOf(at Place) uint64 {
	return (xxhash.Sum64String(at.Name) ^ at.Dir) | digestBit
}

// recordName stores the digest of a node's sightings. nodeTable.mu is held.
func (s *Tracker) recordName(n *nodeState) {
	digest := uint64(severalNames)
	switch last := len(n.names) - 1; {
	case n.dentry == nil && last == 0: // a file's other names may still be cached
		digest = digestOf(n.names[0].at)
	case n.dentry != nil && !n.dentry.unsure && !slices.ContainsFunc(n.names[:max(last, 0)], s.mayMatter):
		digest = digestOf(n.dentry.at)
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
func (s dentries) sightedBeforeCrash(ctx *Request, node uint64, at Place) (may bool) {
	t, dir, oldEntries := &s.nodes, at.Dir, false
	t.with(node, func(n *nodeState) {
		if n.oldName == 0 || n.oldName == digestOf(at) || t.restarts[ctx.Thread] != 0 {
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
	return !s.isUnlocked(ctx, at)
}

// inheritDentries places the nodes of a directory where it is first found after a crash. That is sure only
// for the one whose digest matches. nodeTable.mu is held.
func (s dentries) inheritDentries(nodes []uint64, at Place) {
	t := &s.nodes
	for _, node := range nodes {
		if n := t.nodes[node]; n.dentry == nil && n.oldName != 0 {
			n.lookups = max(n.lookups, 1) // or a refused reply would end the record
			n.dentry = &lastDentry{at: at, former: at, unsure: n.oldName != digestOf(at)}
			if t.subdirs[at] == 0 || !n.dentry.unsure {
				t.subdirs[at] = node
			}
		}
	}
}
