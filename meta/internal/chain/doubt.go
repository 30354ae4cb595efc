package chain

import (
	"context"
	"fmt"
	"slices"

	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// The best replica of a chunk may be in doubt: torn, or from a copy of its directory (health.Choose).
// Torn blocks are first settled with the other replicas as witnesses. If doubt remains, the choice is
// a guess: the replicas that differ are kept in the quarantine, and an event names the file.
//
// Every function in this file needs the chunk's lock.

const inDoubt Reason = "no replica is beyond doubt"

// resolveDoubt precedes any other change of a chain without a good member. It makes a guess while
// all replicas are still members, so that none is dropped without being kept. The caller must decide
// by the returned assessment, because a later one may include members that have not been consulted.
func (m *Manager) resolveDoubt(ctx context.Context, c state.Chunk) (health.Chain, error) {
	h, err := m.mendTorn(ctx, c)
	if err != nil {
		return h, unavailable(fmt.Sprintf("cannot check torn blocks against the other replicas (%v); try again", err))
	}
	if best, ok := h.LastResort(); ok && best.Holds.IsCopy() {
		if h, ok = m.withWrites(ctx, c); !ok {
			return h, unavailable("cannot tell which copy is the newest; try again")
		}
	}
	if best, ok := h.LastResort(); ok && h.NeedsGuess(best) {
		c, err = m.continueFrom(ctx, c, best)
		h = m.Health(c)
	}
	return h, err
}

// mendTorn has the best replicas settle their torn blocks. Members may register meanwhile, so it
// continues until an assessment shows no witness that a torn replica has yet to consult, and
// returns that assessment. Each command uses up a pair of members, which bounds the loop.
func (m *Manager) mendTorn(ctx context.Context, c state.Chunk) (health.Chain, error) {
	consulted := map[proto.NodeID][]proto.NodeID{}
	for {
		h := m.Health(c)
		due := health.Filter(h.Torn(), func(node proto.NodeID) bool {
			isNew := func(w registry.Member) bool { return !slices.Contains(consulted[node], w.Node) }
			return consulted[node] == nil || slices.ContainsFunc(h.Witnesses(node), isNew)
		})
		if len(due) == 0 {
			return h, nil
		}
		torn, witnesses := h.Members[slices.Index(c.Chain, due[0])], h.Witnesses(due[0])
		if err := m.cfg.Commands.MendTorn(ctx, c, torn, witnesses); err != nil {
			return h, err
		}
		for _, member := range append(witnesses, torn) {
			consulted[torn.Node] = append(consulted[torn.Node], member.Node)
		}
	}
}

// Accept continues a lost chunk from the replica that was withheld, at an operator's request. It
// reports whether there was one, and the chunk can be read again.
func (m *Manager) Accept(ctx context.Context, c state.Chunk) bool {
	if _, ok := m.Health(c).Withheld(); !ok {
		return false
	}
	h, counted := m.withWrites(ctx, c)
	best, ok := h.Withheld()
	if !counted || !ok || !best.Connected || best.Holds.Offline() {
		return false
	}
	accept := m.continueFrom
	if best.Holds.Failing {
		accept = m.acceptFromFailedDisk
	}
	c, err := accept(ctx, c, best)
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
	if source.Holds.Unfenced {
		sentence = "chunk {chunk} continues from {node}, which missed a snapshot during a write"
	} else if source.Holds.IsCopy() {
		sentence = "chunk {chunk} continues from a copy of the disk of {node}; replicas that differ go to the quarantine"
	}
	m.cfg.Log.WarnContext(event.Rationed(m.guessEvents, sentence), "no replica could be verified: check the file",
		"chunk", c.ID, "version", c.Version, "node", source.Node)
}
