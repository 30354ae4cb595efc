package coherence

import (
	"slices"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
)

// When it applies the reply to a removal, the kernel changes the inode that it had found under the name.
// It marks a directory as dead for good, and decrements a file's link count. Lookups in a dead directory,
// and link(2) of a file without links, then fail with ENOENT and send no request. But another mount may have
// moved or linked that inode meanwhile, and another thread may have brought the lower count already. So:
//
//   - A directory's node that may be dead is not given again. An alias takes its place (aliases.go).
//   - The kernel gets no lower count before it has applied the removal.
//   - Writes cancel the replies with a higher count. So a helper brings that while the removal keeps them out.
//   - If its count is too low already, a call that may be link(2) gets a decoy (decoys.go).

// removals is the part of a Tracker that guards link counts.
type removals struct{ *Tracker }

// BeginRemoval precedes an unlink, an rmdir or a rename that may replace its target.
func (s *Tracker) BeginRemoval(ctx *Request, at Place) (end func(error)) {
	removals{s}.raiseCount(ctx, at)
	s.nodes.withChange(at.Dir, ctx.Number, func(c *ownChange) { c.removes, c.began = at.Name, s.nodes.clock.Add(1) })
	probable, possible := s.dentries.heldAt(at)
	return func(err error) {
		if err != nil {
			s.nodes.withChange(at.Dir, ctx.Number, func(c *ownChange) { c.removes = "" })
			return
		}
		for _, node := range append(possible, probable) {
			s.nodes.with(node, func(n *nodeState) { n.dead = true })
		}
	}
}

// raiseCount gives the kernel the link count of the file at a place, if that is being written and has other names.
func (s removals) raiseCount(ctx *Request, at Place) {
	var node uint64
	s.nodes.with(at.Dir, func(*nodeState) {
		for id, sure := range s.nodes.linked {
			if !slices.ContainsFunc(s.nodes.nodes[id].names, func(seen sighting) bool { return seen.at == at }) {
				continue
			}
			if s.nodes.linked[id] = false; !sure {
				node = id
			}
		}
	})
	rootLocked := at.Dir == fuse.FUSE_ROOT_ID || ctx.node == fuse.FUSE_ROOT_ID
	for attempt, applied := 0, node == 0; !applied && attempt < maxLookUps; attempt++ {
		s.kernel.WillBlock(ctx.Number)
		began := s.nodes.clock.Load()
		if _, err := s.sizes.LookUp(ctx, s.Inode(node), rootLocked); err != nil {
			return
		}
		s.nodes.with(node, func(n *nodeState) { applied = n.notifiedAt <= began })
	}
}

// removalsOf returns the names of a node whose removal began after a clock, and may yet have to be applied.
// t.mu is held.
func (t *nodeTable) removalsOf(n *nodeState, after uint64) (places []Place) {
	for _, seen := range n.names {
		if dir := t.nodes[seen.at.Dir]; dir != nil && dir.dir != nil {
			if c := &dir.dir.change; c.removes == seen.at.Name && c.began > max(seen.first, after) {
				places = append(places, seen.at)
			}
		}
	}
	return places
}

// earlyCount returns the removals that a file's link count may already include, and the count before them.
func (s removals) earlyCount(attr *client.Attr) (removals []Place, before uint32) {
	s.nodes.with(s.Node(attr.Inode), func(n *nodeState) {
		if before = n.links; attr.Nlink > 0 && attr.Nlink < before && !attr.IsDir() {
			removals = s.nodes.removalsOf(n, 0)
		}
	})
	return removals, before
}

// awaitRemovals precedes a reply whose link count a program may see. The caller of a removal holds its
// directory's lock until it has applied the reply.
func (s removals) awaitRemovals(ctx *Request, attr *client.Attr) {
	removals, _ := s.earlyCount(attr)
	for _, at := range removals {
		s.isUnlocked(ctx, at)
	}
}

// lastLinks returns the other names whose removal may leave a file that is found at a place without links
// in the kernel, unless the caller is known not to be linking it.
func (s removals) lastLinks(ctx *Request, node uint64, at Place) (removals []Place) {
	s.nodes.with(node, func(n *nodeState) {
		if n.links <= 1 {
			removals = slices.DeleteFunc(s.nodes.removalsOf(n, max(n.linksAt, s.nodes.restarts[ctx.Thread])), func(p Place) bool { return p == at })
		}
	})
	if len(removals) == 0 || s.threads.InRestartableLookup(ctx.Thread) == procfs.Yes {
		return nil
	}
	return removals
}
