package coherence

import (
	"context"
	"maps"
	"slices"

	"github.com/distrifs/distrifs/client"
)

// Locked precedes the reply that grants a lock. The new holder must see what earlier ones wrote, and
// the kernel takes an append's position from its cached size without asking (generic_write_checks).
func (s *Tracker) Locked(ctx *Request, h *Handle, seen client.Seen) {
	if seen != client.SeenLeased && seen != client.SeenChanged {
		s.refresh(h)
	}
	s.nodes.mu.Lock()
	stale := slices.Collect(maps.Keys(s.nodes.stale))
	appended := slices.Collect(maps.Keys(s.nodes.appenders))
	s.nodes.mu.Unlock()
	if seen == client.SeenChanged && !slices.Contains(stale, h.node) {
		stale = append(stale, h.node)
	}
	s.dropEach(ctx, stale)
	for _, node := range appended {
		granted := context.WithoutCancel(ctx.Context) // a signal or a restart comes too late to refuse the lock

		if attr, err := s.leases.GetAttr(granted, s.Inode(node)); err == nil { // or the append fails
			own := Request{Context: granted, Number: ctx.Number, began: s.nodes.clock.Load()}
			_ = s.fitSize(&own, &attr) // only the position would be old
			own.End()
		}
	}
}

// Unlocking precedes the release of a lock, and writes back the stores that other clients may
// need; see mappings.go. For a shared lock that is limited to files known to be mapped, so that
// readers keep their pages. Even a killed process waits for that.
func (s *Tracker) Unlocking(ctx *Request, exclusive bool) {
	var nodes []uint64
	s.nodes.mu.Lock()
	for node := range s.nodes.unowned {
		if exclusive || s.nodes.pagesOf(node).mapped {
			nodes = append(nodes, node)
		}
	}
	s.nodes.mu.Unlock()
	s.dropEach(ctx, nodes)
	for _, node := range nodes {
		s.awaitWriteBacks(node)
	}
	s.AwaitDeferred(ctx, AllNodes)
}

// dropEach waits for READs and WRITEs, none of which waits for a lock request.
func (s *Tracker) dropEach(ctx *Request, nodes []uint64) {
	for _, node := range nodes {
		s.kernel.WillBlock(ctx.Number)
		s.dropAll(node)
	}
}
