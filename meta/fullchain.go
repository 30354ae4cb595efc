package meta

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync"

	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
)

// Chain replacement when chunkservers run out of space.

// replaceOrReclaim is replaceChain for writers. It reclaims space before it first gives up a full
// member, and before it answers NoSpace. Members that report space by then stay in the chain.
func (m *Master) replaceOrReclaim(ctx context.Context, c state.Chunk, f failure) (_ state.Chunk, err error) {
	measures := len(m.nodes.Reclaimers()) > 0
	if !f.full || !measures || m.deletes.retries.has(c.ID) {
		if c, err = m.replaceChain(ctx, c, f); proto.KindOf(err) != proto.NoSpace {
			return c, err
		}
	}
	err = m.afterReclaim(ctx, func() (err error) {
		short, least := m.nodes.ShortOf(0), int(m.cluster.MinReplicas)
		isShort := func(node proto.NodeID) bool { return slices.Contains(short, node) }
		roomy := len(slices.DeleteFunc(slices.Clone(c.Chain), isShort)) + m.nodes.Others(c.Chain)
		deleted := m.deletes.sent.Load()
		switch {
		case f.full && roomy < least && !m.nodes.Awaits(c.Chain): // a shorter chain would fail too
		case !measures && deleted == 0: // nothing new is known
		case m.deletes.retries.allow(c.ID, deleted):
			if f.full {
				f.suspects = slices.DeleteFunc(slices.Clone(f.suspects), func(node proto.NodeID) bool { return !isShort(node) })
			}
			c, err = m.replaceChain(ctx, c, f)
			return err
		}
		return proto.E(proto.NoSpace, "", "", fmt.Sprintf("fewer than %d chunkservers have free space and inodes; delete files or add chunkservers", least))
	})
	if err != nil {
		m.deletes.retries.forget(c.ID)
	}
	if proto.KindOf(err) == proto.NoSpace {
		m.resyncRefused(ctx, c)
	}
	return c, err
}

// resyncRefused resyncs a chain whose writer is about to get NoSpace. Left broken, the chain would
// blame a full member for the next write, and that member would be dropped.
func (m *Master) resyncRefused(ctx context.Context, c state.Chunk) {
	broken := false
	for _, member := range m.members(c) {
		if !member.Connected || !member.Good(c.Version) {
			return
		}
		broken = broken || member.Holds.Broken
	}
	if !broken {
		return
	}
	if _, err := m.raise(ctx, c, c.Chain, "out of space"); err != nil {
		m.log.Warn("resync after a refused write", "chunk", c.ID, "error", err) // repair tries again
	}
}

// baseThatFits replaces the base of a resync by the shortest sound replica if one of nodes is full.
// Each has all acknowledged bytes, and a full disk cannot take the others that a longer one has.
func (m *Master) baseThatFits(ctx context.Context, c state.Chunk, base registry.Member, nodes []proto.NodeID) registry.Member {
	short := m.nodes.ShortOf(0)
	isShort := func(node proto.NodeID) bool { return slices.Contains(short, node) }
	if base.Good(c.Version) || len(nodes) == 1 || !slices.ContainsFunc(nodes, isShort) {
		return base
	}
	shortest := uint64(math.MaxUint64)
	for _, member := range m.members(c) {
		held := member.Holds
		if !slices.Contains(nodes, member.Node) || !isOf(held, c) || !held.Sound() || held.Slow || held.Failing {
			continue
		}
		confirm := versionOrder(state.Chunk{ID: c.ID, Version: held.Version}, false, false)
		replica, err := m.ask(ctx, m.cfg.OrderTimeout, member.Node, c.ID, confirm)
		if length := replica.GetLength(); err == nil && (length < shortest || length == shortest && !isShort(base.Node)) {
			base, shortest = member, length
		}
	}
	return base
}

// spaceRetries limits second attempts. A disk can refuse writes and still report free space, for
// example under a quota, and its writers must get ENOSPC rather than one new chain after another.
type spaceRetries struct {
	mu   sync.Mutex               // a leaf
	last map[proto.ChunkID]uint64 // deletes.sent at the chunk's last retry
}

const maxSpaceRetries = 1 << 14

// allow permits one retry for a chunk, and another whenever replicas have been deleted since.
func (r *spaceRetries) allow(id proto.ChunkID, deleted uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	last, retried := r.last[id]
	if r.last == nil || len(r.last) >= maxSpaceRetries {
		r.last = map[proto.ChunkID]uint64{}
	}
	r.last[id] = deleted
	return !retried || last != deleted
}

func (r *spaceRetries) has(id proto.ChunkID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, retried := r.last[id]
	return retried
}

func (r *spaceRetries) forget(id proto.ChunkID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.last, id)
}

// tooSmallFor lists the chunkservers that have space, but not for a copy of the chunk. Giving up
// a full member for one of them would cost a replica and gain none.
func (m *Master) tooSmallFor(ctx context.Context, c state.Chunk) []proto.NodeID {
	shortOf := func(bytes uint64) []proto.NodeID {
		return slices.DeleteFunc(m.nodes.ShortOf(bytes), func(node proto.NodeID) bool {
			return !m.nodes.Roomy(node) || slices.Contains(c.Chain, node) || m.nodes.Holds(node, c).Version != 0
		})
	}
	if len(shortOf(m.cluster.ChunkSize)) == 0 {
		return nil
	}
	for _, node := range m.goodMembers(c) { // only a replica knows the uncommitted length
		if replica, err := m.ask(ctx, m.cfg.OrderTimeout, node, c.ID, versionOrder(c, false, false)); err == nil {
			return shortOf(replica.GetLength())
		}
	}
	return nil
}

// lacksOnlySpace reports whether a chain that cannot reach min-replicas has all its members
// connected, and is short because some of them are full.
func (m *Master) lacksOnlySpace(members []registry.Member, left []proto.NodeID, f failure) bool {
	full, short := f.full, m.nodes.ShortOf(0)
	for _, member := range members {
		if !member.Connected || !member.Known {
			return false
		}
		full = full || !slices.Contains(left, member.Node) && slices.Contains(short, member.Node)
	}
	return full
}
