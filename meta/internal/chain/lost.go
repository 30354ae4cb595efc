package chain

import (
	"context"
	"slices"

	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// A client may wait for a chunk without limit, so it must be told when waiting cannot help. Silence
// never shows that, however long it lasts. A chunk is lost only if each chunkserver that could supply
// it has answered that it cannot, or has been decommissioned.

// mayReturn reports whether a member is absent, and no operator has given it up.
func mayReturn(x registry.Member) bool { return !x.Connected && !x.Decommissioned }

// ConfirmLost reports whether a committed chunk is lost. It asks the chunkservers before it says so,
// because the registry may be a heartbeat behind them.
func (m *Manager) ConfirmLost(ctx context.Context, c state.Chunk) bool {
	if !m.seemsLost(c) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	parts := []state.Chunk{c}
	if c.Coded() {
		parts = nil
		for i := range c.Coding.Shards {
			parts = append(parts, c.Shard(i))
		}
	}
	for _, part := range parts {
		empty := m.Health(part).Select(func(x registry.Member) bool { return x.Connected && x.Holds.Version != part.Version })
		query := func(node proto.NodeID) error { return m.cfg.Commands.Query(ctx, node, part.ID) }
		if len(m.cfg.Commands.Each(empty, "replica query", part, query)) > 0 {
			return false
		}
	}
	now, err := m.reload(c)
	return err == nil && now.Version == c.Version && m.seemsLost(now)
}

func (m *Manager) seemsLost(c state.Chunk) bool {
	switch {
	case !c.Committed:
		return false
	case c.Coded():
		return tooFewShards(m.Shards(c))
	case m.cfg.Nodes.Intact(&c):
		return false
	}
	h := m.Health(c)
	return m.isLost(h) && !slices.ContainsFunc(h.Members, mayReturn)
}

func tooFewShards(h health.Shards) bool {
	mayServe := func(i int) bool {
		x := h.Members[i]
		return h.Readable(i) || h.Verifiable(i) || mayReturn(x) || x.Connected && !x.Known
	}
	return h.Count(mayServe) < int(h.Chunk.Coding.Data)
}
