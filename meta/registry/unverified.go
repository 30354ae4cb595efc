package registry

import (
	"maps"
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// Unverified lists, in order, the chunks that have an unverified replica.
func (r *Registry) Unverified() []proto.ChunkID {
	r.mu.Lock()
	defer r.mu.Unlock()
	var ids []proto.ChunkID
	for _, n := range r.ordered {
		if n.alive {
			ids = slices.AppendSeq(ids, maps.Keys(n.unverified))
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// NewlyUnverified returns a channel that fires after an unverified replica was reported.
func (r *Registry) NewlyUnverified() <-chan struct{} { return r.newlyUnverified }
