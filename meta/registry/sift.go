package registry

import (
	"cmp"
	"slices"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// A chunk is regular if nothing about its members calls for attention: each is alive, reachable and
// meant to stay, and has a sound replica of the current version or need not have reported one yet.
// That changes only with the chunk, with a call of the watcher, or with a Topology that is not
// Equivalent. So package repair need not look at a regular chunk again until then.

// Watch has fn called with the slot of each live chunk of which a replica or shard changes. It is
// called with the registry locked.
func (r *Registry) Watch(fn func(slot uint32)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.watch = fn
}

// notify needs mu. c may be nil.
func (r *Registry) notify(c *state.Chunk) {
	if c != nil && r.watch != nil {
		r.watch(cmp.Or(c.ShardOf, c.ID).Slot())
	}
}

// standing is what a Topology knows of a chunkserver as a member of chains.
type standing struct {
	node      *node // read only with the registry locked
	steady    bool  // alive, reachable, meant to stay and not slow
	reporting bool  // its replicas are presumed
}

// Equivalent reports whether two snapshots find the same chunks regular, and the same misplaced.
func (t *Topology) Equivalent(other *Topology) bool {
	return slices.Equal(t.standings, other.standings) && slices.EqualFunc(t.ordered, other.ordered, func(a, b *location) bool {
		return a.host == b.host && a.rack == b.rack && a.inService == b.inService && a.site.Equal(b.site)
	})
}

// regular judges one member. It needs mu.
func (t *Topology) regular(member proto.NodeID, id proto.ChunkID, present, committed bool) bool {
	if int(member) >= len(t.standings) || !t.standings[member].steady {
		return false
	}
	if present {
		return true
	}
	s := &t.standings[member]
	if _, stray := s.node.strays[id]; stray || !committed {
		return !stray
	}
	_, queried := s.node.queried[id]
	return s.reporting && !queried
}

// Sift appends for each outline whether the members of its chain are regular.
func (r *Registry) Sift(dst []bool, t *Topology, outlines []state.Outline) []bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range outlines {
		o := &outlines[i]
		mask, regular := r.bits(o.ID), true
		for at := 0; regular && at < o.Members(); at++ {
			regular = t.regular(o.Member(at), o.ID, mask>>at&1 != 0, o.Committed)
		}
		dst = append(dst, regular)
	}
	return dst
}

// ShardsRegular is Sift for the holders of a coded chunk's shards.
func (r *Registry) ShardsRegular(t *Topology, c state.Chunk) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !slices.ContainsFunc(c.Coding.Shards, func(s state.Shard) bool { return !t.regular(s.Node, s.ID, r.bits(s.ID)&1 != 0, true) })
}
