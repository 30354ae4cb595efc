package registry

import (
	"slices"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// ShardMembers describes the holder of each of a chunk's shards.
func (r *Registry) ShardMembers(c state.Chunk) []Member {
	members := make([]Member, len(c.Coding.Shards))
	for i := range members {
		members[i] = r.Members(c.Shard(i))[0]
	}
	return members
}

// IntactShards counts the shards of a chunk that a live chunkserver holds at their current version,
// with nothing wrong.
func (r *Registry) IntactShards(c state.Chunk) (count int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range c.Coding.Shards {
		if n := r.nodes[s.Node]; n != nil && n.alive && n.reachable() && r.bits(s.ID)&1 != 0 {
			count++
		}
	}
	return count
}

// FitsShard reports whether PlaceCopies could find a chunkserver for a shard of that size, beside
// those on keep, if none were busy.
func (t *Topology) FitsShard(keep []proto.NodeID, rule Rule, bytes uint64) bool {
	return slices.ContainsFunc(t.ordered, func(s *location) bool {
		onHost := 0
		for _, id := range keep {
			if t.position(id).host == s.host {
				onHost++
			}
		}
		return t.fits(s, bytes) && rule.Allows(s.site) && onHost < rule.Parity
	})
}

// Complete reports whether a chunk has all the good replicas or shards that it should have.
func (r *Registry) Complete(c state.Chunk) bool {
	if c.Coded() {
		return r.IntactShards(c) == len(c.Coding.Shards)
	}
	return r.Good(c) >= int(c.Policy.Replicas)
}
