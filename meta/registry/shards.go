package registry

import (
	"github.com/distrifs/distrifs/meta/state"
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
		if n := r.nodes[s.Node]; n != nil && n.alive && r.bits(s.ID)&1 != 0 {
			count++
		}
	}
	return count
}
