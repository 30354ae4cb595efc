package chain

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// A chunkserver that has lost power holds back its recently written replicas, because its disk may
// have gone back to an image. Comparing their write counts reads no data and logs nothing. It needs no
// lock either: no write is acknowledged while a member is held back.

const parallelVerifications = 64

// verifyAll confirms unverified replicas until ctx ends.
func (m *Manager) verifyAll(ctx context.Context) {
	syncx.Every(ctx, m.cfg.RetryEvery, m.cfg.Nodes.NewlyUnverified(), func() {
		var changed atomic.Bool
		syncx.Each(m.cfg.Nodes.Unverified(), parallelVerifications, func(_ int, id proto.ChunkID) {
			if c, live := m.cfg.Store.Chunk(id); live && ctx.Err() == nil && m.Verify(ctx, c) {
				changed.Store(true)
			}
		})
		if changed.Load() {
			syncx.Notify(m.cfg.RepairWake)
		}
	})
}

// Verify confirms the unverified replicas of a chunk that have missed no write, and reports whether
// there were any.
func (m *Manager) Verify(ctx context.Context, c state.Chunk) bool {
	h := m.Health(c)
	if !h.Verifiable() {
		return false
	}
	view := viewOf(h)
	if last, _ := m.refuted.Peek(c.ID); last == view {
		return false
	}
	h, ok := m.withWrites(ctx, c)
	if !ok {
		return false
	}
	confirmed := h.Confirmed()
	if len(confirmed) == 0 {
		m.refuted.Add(c.ID, viewOf(h))
		return false
	}
	failed := m.cfg.Commands.Each(confirmed, "replica confirmation", c, func(node proto.NodeID) error {
		return m.cfg.Commands.Confirm(ctx, c.ID, h.Members[slices.Index(c.Chain, node)])
	})
	return len(failed) < len(confirmed)
}

// viewOf changes whenever another comparison could have another result.
func viewOf(h health.Chain) (view string) {
	for _, x := range h.Members {
		view += fmt.Sprint(x.Node, x.Connected, x.Known, x.Holds)
	}
	return view
}

// withWrites is Health with the write counts of the connected members. It fails unless all answer.
func (m *Manager) withWrites(ctx context.Context, c state.Chunk) (_ health.Chain, ok bool) {
	readable := func(x registry.Member) bool { return x.Connected && !x.Holds.Offline() }
	type count struct {
		version proto.Version
		writes  uint32
	}
	counts := make([]count, len(c.Chain))
	failed := m.cfg.Commands.Each(m.Health(c).Select(readable), "write count query", c, func(node proto.NodeID) error {
		replica, err := m.cfg.Commands.CountWrites(ctx, node, c.ID)
		counts[slices.Index(c.Chain, node)] = count{proto.Version(replica.GetVersion()), replica.GetWrites()}
		return err
	})
	h := m.Health(c)
	for i, x := range h.Members {
		if readable(x) && x.Holds.Version != counts[i].version { // it has changed or arrived meanwhile
			return h, false
		}
		h.Members[i].Writes = counts[i].writes
	}
	return h, len(failed) == 0
}
