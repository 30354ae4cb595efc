package chain

import (
	"context"
	"fmt"
	"slices"

	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
)

// The best replica of a chunk may be in doubt: torn, or from a copy of its directory (health.Choose).
// Torn blocks are first settled with the other replicas as witnesses. If doubt remains, the choice is
// a guess: the replicas that differ are kept in the quarantine, and an event names the file.
//
// Every function in this file needs the chunk's lock.

const inDoubt Reason = "no replica is beyond doubt"

// resolveDoubt precedes any other change of a chain without a good member. It makes a guess while
// all replicas are still members, so that none is dropped without being kept.
func (m *Manager) resolveDoubt(ctx context.Context, c state.Chunk) (state.Chunk, error) {
	if err := m.mendTorn(ctx, c); err != nil {
		return c, unavailable(fmt.Sprintf("cannot check torn blocks against the other replicas (%v); try again", err))
	}
	h := m.Health(c)
	if best, ok := h.LastResort(); ok && (best.Holds.IsCopy() || best.Holds.Torn && h.MayLoseWrites(c.Chain)) {
		return m.continueFrom(ctx, c, best)
	}
	return c, nil
}

// mendTorn has the best replicas settle their torn blocks, until one has none left.
func (m *Manager) mendTorn(ctx context.Context, c state.Chunk) error {
	for _, node := range m.Health(c).Torn() {
		h := m.Health(c)
		if !slices.Contains(h.Torn(), node) {
			continue
		}
		if err := m.cfg.Commands.MendTorn(ctx, c, h.Members[slices.Index(c.Chain, node)], h.Witnesses(node)); err != nil {
			return err
		}
	}
	return nil
}

// Accept continues a lost chunk from the replica that was withheld, at an operator's request. It
// reports whether there was one, and the chunk can be read again.
func (m *Manager) Accept(ctx context.Context, c state.Chunk) bool {
	best, ok := m.Health(c).Withheld()
	if !ok || !best.Connected || best.Holds.Failing {
		return false
	}
	c, err := m.continueFrom(ctx, c, best)
	if err != nil {
		m.cfg.Log.Warn("accepting a replica failed", "chunk", c.ID, "node", best.Node, "error", err)
	}
	return m.cfg.Nodes.Exists(c)
}

// continueFrom gives all replicas the bytes of a doubtful one, at the next version.
func (m *Manager) continueFrom(ctx context.Context, c state.Chunk, source registry.Member) (state.Chunk, error) {
	holders := m.Health(c).Select(func(x registry.Member) bool { return x.Connected && x.Holds.Version != 0 })
	if err := m.adoptVersion(ctx, c, holders); err != nil {
		return c, err
	}
	c, err := m.set(c, c.Chain, inDoubt, true)
	if err != nil {
		return c, err
	}
	m.resyncFrom(ctx, c, source, health.Without(holders, source.Node))
	return m.reload(c)
}

func (m *Manager) reportGuess(c state.Chunk, source registry.Member) {
	sentence := "chunk {chunk} continues from {node} with blocks that failed their checksums; replicas that differ go to the quarantine"
	if source.Holds.IsCopy() {
		sentence = "chunk {chunk} continues from a copy of the disk of {node}; replicas that differ go to the quarantine"
	}
	m.cfg.Log.WarnContext(event.Rationed(m.guessEvents, sentence), "no replica could be verified: check the file",
		"chunk", c.ID, "version", c.Version, "node", source.Node)
}
