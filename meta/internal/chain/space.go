package chain

import (
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/distrifs/distrifs/meta/internal/command"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// Chain replacement when chunkservers run out of space. The caller holds the chunk's lock.

// replaceOrReclaim is replace for writers. It reclaims space before it first drops a full member,
// and before it answers NoSpace. Members that report space by then stay in the chain.
func (m *Manager) replaceOrReclaim(ctx context.Context, c state.Chunk, f failure) (_ state.Chunk, err error) {
	nodes := m.cfg.Nodes
	reportsSpace := len(nodes.Reclaimers()) > 0
	if !f.full || !reportsSpace || m.spaceRetries.Contains(c.ID) {
		if c, err = m.replace(ctx, c, f); proto.KindOf(err) != proto.NoSpace {
			return c, err
		}
	}
	err = m.cfg.Reclaimer.AfterReclaim(ctx, func() (err error) {
		full := nodes.ShortOf(0)
		withSpace := len(health.Without(c.Chain, full...)) + nodes.OthersFor(registry.ReplicaRule(c.Policy), c.Chain)
		deleted := m.cfg.Reclaimer.Deleted()
		switch {
		case f.full && withSpace < minReplicas(c) && !nodes.Awaits(c.Chain): // a shorter chain would fail too
		case !reportsSpace && deleted == 0: // nothing new is known
		case m.allowSpaceRetry(c.ID, deleted):
			if f.full {
				f.suspects = health.Filter(f.suspects, func(node proto.NodeID) bool { return slices.Contains(full, node) })
			}
			c, err = m.replace(ctx, c, f)
			return err
		}
		return proto.E(proto.NoSpace, "", "",
			fmt.Sprintf("fewer than %d chunkservers have free space and inodes; delete files or add chunkservers", minReplicas(c)))
	})
	if err != nil {
		m.spaceRetries.Remove(c.ID)
	}
	if proto.KindOf(err) == proto.NoSpace {
		m.resyncRefused(ctx, c, f)
	}
	return c, err
}

// allowSpaceRetry permits one retry for a chunk, and another whenever replicas have been deleted
// since. A disk can refuse writes and still report free space, for example under a quota, and its
// writers must get ENOSPC rather than one new chain after another.
func (m *Manager) allowSpaceRetry(id proto.ChunkID, deleted uint64) bool {
	last, retried := m.spaceRetries.Peek(id)
	m.spaceRetries.Add(id, deleted)
	return !retried || last != deleted
}

// resyncRefused resyncs a chain whose writer is about to get NoSpace. Left broken, the chain would
// blame a full member for the next write, and that member would be dropped.
func (m *Manager) resyncRefused(ctx context.Context, c state.Chunk, f failure) {
	h := m.Health(c)
	// The writer's report may overtake that of the member.
	broken := f.full || slices.ContainsFunc(h.Members, func(x registry.Member) bool { return x.Holds.Broken })
	if !broken || len(h.Sources()) < len(h.Members) {
		return
	}
	if _, err := m.raise(ctx, c, c.Chain, "out of space"); err != nil {
		m.cfg.Log.Warn("resync after a refused write failed", "chunk", c.ID, "error", err) // repair tries again
	}
}

// sourceThatFits replaces the source of a resync by the shortest sound replica if one of nodes is
// full. Each has all acknowledged bytes, and a full disk cannot take the rest of a longer one.
func (m *Manager) sourceThatFits(ctx context.Context, c state.Chunk, source registry.Member, nodes []proto.NodeID) registry.Member {
	full := m.cfg.Nodes.ShortOf(0)
	isFull := func(node proto.NodeID) bool { return slices.Contains(full, node) }
	if source.Good(c.Version) || len(nodes) == 1 || !slices.ContainsFunc(nodes, isFull) {
		return source
	}
	shortest := uint64(math.MaxUint64)
	for _, member := range m.Health(c).Members {
		held := member.Holds
		suitable := health.UpToDate(held, c) && held.Sound() && !held.Slow && !held.Failing
		if !suitable || !slices.Contains(nodes, member.Node) {
			continue
		}
		length, err := m.replicaLength(ctx, member.Node, state.Chunk{ID: c.ID, Version: held.Version})
		if err == nil && (length < shortest || length == shortest && !isFull(source.Node)) {
			source, shortest = member, length
		}
	}
	return source
}

// tooSmallFor lists the chunkservers that have space, but not for a copy of the chunk. Dropping a
// full member for one of them would cost a replica and gain none.
func (m *Manager) tooSmallFor(ctx context.Context, c state.Chunk) []proto.NodeID {
	shortOf := func(bytes uint64) []proto.NodeID {
		return slices.DeleteFunc(m.cfg.Nodes.ShortOf(bytes), func(node proto.NodeID) bool {
			return !m.cfg.Nodes.Roomy(node) || slices.Contains(c.Chain, node) || m.cfg.Nodes.Holds(node, c).Version != 0
		})
	}
	if len(shortOf(m.chunkSize)) == 0 {
		return nil
	}
	for _, node := range m.Health(c).Sources() { // only a replica knows the uncommitted length
		if length, err := m.replicaLength(ctx, node, c); err == nil {
			return shortOf(length)
		}
	}
	return nil
}

// lacksOnlySpace reports whether a chain that cannot reach min-replicas has all its members
// connected, and is short because some of them are full.
func (m *Manager) lacksOnlySpace(h health.Chain, survivors []proto.NodeID, f failure) bool {
	anyFull, full := f.full, m.cfg.Nodes.ShortOf(0)
	for _, member := range h.Members {
		if !member.Connected || !member.Known {
			return false
		}
		anyFull = anyFull || !slices.Contains(survivors, member.Node) && slices.Contains(full, member.Node)
	}
	return anyFull
}

// replicaLength asks a node that holds the chunk's version for the length of its replica.
func (m *Manager) replicaLength(ctx context.Context, node proto.NodeID, c state.Chunk) (uint64, error) {
	replica, err := m.cfg.Commands.SetVersion(ctx, node, c, command.VersionOptions{})
	return replica.GetLength(), err
}
