package registry

import (
	"time"

	"github.com/distrifs/distrifs/proto"
)

// silence is the time since n was heard of, as far as it counts: a lease from an earlier term may
// outlast those of this one. It needs mu.
func (r *Registry) silence(n *node, now time.Time) time.Duration {
	longer := max(0, r.opts.Inherited-r.opts.DeadAfter)
	return max(0, min(now.Sub(n.heard), now.Sub(r.started)-longer))
}

// PresumedDead reports whether a chunkserver's process is known to be gone, or has been silent for
// the dead-after time. Silence counts from the master's start at the earliest.
func (r *Registry) PresumedDead(id proto.NodeID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.nodes[id]
	return n == nil || !n.buried.IsZero() || r.silence(n, r.opts.Now()) >= r.opts.DeadAfter
}

// LeaseExpired is PresumedDead without the evidence of a refused connection, which a firewall can
// fake while the chunkserver still serves clients.
func (r *Registry) LeaseExpired(id proto.NodeID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.nodes[id]
	return n == nil || r.silence(n, r.opts.Now()) >= r.opts.DeadAfter
}

// Registered reports whether a chunkserver has registered in this term.
func (r *Registry) Registered(id proto.NodeID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.nodes[id]
	return n != nil && n.registered()
}

// Reported reports whether a chunkserver has completed a block report in this term.
func (r *Registry) Reported(id proto.NodeID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.nodes[id]
	return n != nil && n.reported
}
