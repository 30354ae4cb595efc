package registry

import "github.com/distrifs/distrifs/proto"

// PresumedDead reports whether a chunkserver's process is known to be gone, or has been silent for
// the dead-after time. Silence counts from the master's start at the earliest.
func (r *Registry) PresumedDead(id proto.NodeID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.nodes[id]
	return n == nil || !n.buried.IsZero() || r.opts.Now().Sub(n.heard) >= r.opts.DeadAfter
}
