package chain

import (
	"context"
	"slices"

	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Rescue copies a chunk from a member whose disk has failed, and returns the number of copies. It
// writes nothing to that disk. The caller holds the chunk's lock.
//
// Other copies begin with a new version, which the source adopts to stop writers. A failed disk
// cannot adopt one, but refuses writes anyway. So the targets copy first, at the logged version, and
// then adopt the next one. Until one of them has the data nothing is logged, and the source serves.
// The old members stay in the chain until repair drops them.
func (m *Manager) Rescue(ctx context.Context, c state.Chunk, source registry.Member, targets []proto.NodeID, rate uint64) (copies int, err error) {
	h := m.Health(c)
	guess := h.NeedsGuess(source)
	copied := health.Without(targets, m.cfg.Commands.Rescue(ctx, targets, c, source, guess, rate)...)
	if len(copied) == 0 {
		return 0, nil
	}
	members := slices.Concat(copied, health.Without(c.Chain, copied...))
	members = members[:min(len(members), health.MaxReplicas)]
	why := Repair
	if guess {
		why = inDoubt
	}
	defer m.BeginChange(c.ID)()
	if c, err = m.set(c, members, why, guess || !source.Holds.Whole()); err != nil {
		return 0, err
	}
	m.Advance(ctx, c, copied)
	if guess {
		m.reportGuess(c, source)
		others := m.Health(c).Select(func(x registry.Member) bool { return x.Connected && x.Holds.Version != 0 && !x.Holds.Failing })
		m.cfg.Commands.Overrule(ctx, health.Without(others, copied...), c, copied[0], pb.Agreement_AGREEMENT_GUESSED)
	}
	return len(copied), nil
}

// acceptFromFailedDisk is continueFrom for a replica that cannot take a version.
func (m *Manager) acceptFromFailedDisk(ctx context.Context, c state.Chunk, source registry.Member) (state.Chunk, error) {
	targets := m.Health(c).Select(func(x registry.Member) bool {
		return x.Connected && x.Holds.Version <= c.Version && m.cfg.Nodes.Roomy(x.Node)
	})
	var err error
	if len(targets) == 0 {
		targets, err = m.cfg.Nodes.Extend(registry.ReplicaRule(c.Policy), c.Chain, 1, 1)
	}
	if err == nil {
		_, err = m.Rescue(ctx, c, source, targets, 0)
	}
	if err != nil {
		return c, err
	}
	return m.reload(c)
}
