package chain

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/distrifs/distrifs/meta/internal/command"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// Unshare replaces the shared chunk at an index of a file by a copy that can be written:
//
//  1. It logs the copy as an assigned chunk on the holders of the original.
//  2. Each holder copies its own replica, or another one's if its own is corrupt. A coded chunk has
//     no holders: its copy is placed like a new chunk, and decoded from the shards.
//  3. Members that fail are replaced as in any chain. If all are full, it starts over without them.
//  4. It logs that the copy takes the index. The original is freed with its last reference.
//
// A chunk that is only sealed needs no copy: see unseal.
//
// Readers see the same bytes before and after step 4. A crash before it leaves an assigned chunk
// that the next writer continues with or the reaper drops.
//
// The caller has claimed the file's lease. release is called when the work ends, which may be after
// ctx has ended and Unshare has returned Unavailable.
func (m *Manager) Unshare(ctx context.Context, by state.Cred, ino proto.InodeID, index uint64, shared proto.ChunkID, release func()) error {
	busy := unavailable("the chunk is being copied; try again")
	unlock, err := m.cfg.Locks.Lock(ctx, shared)
	if err != nil {
		release()
		return busy
	}
	return m.detach(ctx, busy, func(ctx context.Context) error {
		defer release()
		defer unlock()
		return m.cfg.Reclaimer.WithReclaim(ctx, func() error { return m.copyOnWrite(ctx, by, ino, index, shared) })
	})
}

func (m *Manager) copyOnWrite(ctx context.Context, by state.Cred, ino proto.InodeID, index uint64, id proto.ChunkID) error {
	ctx, cancel := context.WithTimeout(ctx, m.cfg.Commands.CopyTimeout)
	defer cancel()
	var shared state.Chunk
	var policy proto.Policy // of the file, which the chunk's may exceed
	m.cfg.Store.Read(func(st *state.State) {
		policy, _ = st.PolicyOf(ino)
		st.FileChunks(ino, index, 1, func(c state.Chunk) bool {
			shared = c
			return false
		})
	})
	if shared.ID != id || !shared.Shared() {
		return nil // another writer has done it, or the file was truncated
	}
	if shared.Changed {
		return ErrChanged
	}
	if m.ConfirmLost(ctx, shared) {
		return proto.E(proto.IO, "", command.Subject(shared), "no good replica is left; see 'distrifs fsck'")
	}
	if m.fencing.has(id) && !shared.Coded() { // each holder would copy a replica that may differ from the others
		if err := m.fenceShared(ctx, shared); err != nil {
			return err
		}
		m.fencing.finish(id, false)
		return nil // the caller comes again
	}
	if shared.Sealed {
		return m.unseal(ctx, ino, index, shared)
	}
	plan := m.cloneReplicas
	if shared.Coded() {
		plan = m.cloneShards
	}
	for full := []proto.NodeID(nil); ; {
		members, fill, err := plan(ctx, shared, policy, full)
		if err != nil {
			if len(full) > 0 && ctx.Err() == nil { // the others are too few
				err = proto.E(proto.NoSpace, "", command.Subject(shared), "too few chunkservers have space for a copy of the shared chunk")
			}
			return err
		}
		result, err := m.cfg.Store.Propose(&state.AssignChunks{
			Header: state.Header{Cred: by, Now: store.Time(m.cfg.Now())}, Inode: ino, First: index, Chains: [][]proto.NodeID{members},
		})
		if err != nil {
			return err
		}
		clone := result.Chunks[0]
		if clone.Committed { // the last snapshot of it has just been deleted, so it is writable again
			return nil
		}
		if err = m.makeClone(ctx, shared, clone, fill); err != errAllFull {
			return err
		}
		full = append(full, clone.Chain...)
	}
}

// ErrChanged refuses a write to a chunk that a restore has marked.
var ErrChanged = proto.E(proto.IO, "", "", "the file changed after the backup that the master was restored from; see 'distrifs fsck'")

// errAllFull says that no member had space for a clone, which has been dropped.
var errAllFull = errors.New("all members are full")

// makeClone is steps 2 to 4 of Unshare.
func (m *Manager) makeClone(ctx context.Context, shared, clone state.Chunk, fill filler) error {
	ino, index := clone.Inode, clone.Index
	unlock, err := m.cfg.Locks.Lock(ctx, clone.ID)
	if err != nil {
		return proto.Unavailable
	}
	defer unlock()
	if clone, err = m.fillClone(ctx, clone, fill); err != nil {
		return err
	}
	if _, err = m.cfg.Store.Propose(&state.TakeClone{Clone: clone.ID}); proto.KindOf(err) == proto.NotFound {
		return proto.E(proto.Unavailable, "", command.Subject(clone), "the file changed during the copy; try again")
	}
	if err == nil {
		m.countDecoded(shared)
		m.cfg.Log.Info("shared chunk cloned", "chunk", shared.ID, "clone", clone.ID, "chain", clone.Chain, "inode", ino, "index", index)
	}
	return err
}

// filler creates a member's replica of a clone.
type filler func(node proto.NodeID, clone state.Chunk) error

// cloneReplicas returns the chain for the clone of a replicated chunk, and how to fill it. The chain
// has none of full.
func (m *Manager) cloneReplicas(ctx context.Context, shared state.Chunk, p proto.Policy, full []proto.NodeID) ([]proto.NodeID, filler, error) {
	m.query(ctx, shared, nil)
	sources := m.Health(shared).Sources()
	if len(sources) < min(int(p.MinReplicas), len(shared.Chain)) {
		return nil, nil, proto.E(proto.TooFewReplicas, "", command.Subject(shared), "too few replicas are available to copy it")
	}
	members, err := m.placeClone(p, sources, full)
	if err == nil && len(full) == 0 && m.cfg.Nodes.Hot(shared.ID) {
		members = m.relocateClone(registry.ReplicaRule(p), members)
	}
	return members, func(node proto.NodeID, clone state.Chunk) error {
		return m.cfg.Commands.Clone(ctx, node, clone, shared, sources)
	}, err
}

// cloneShards is cloneReplicas for a coded chunk. All members decode it at once.
func (m *Manager) cloneShards(ctx context.Context, shared state.Chunk, p proto.Policy, full []proto.NodeID) ([]proto.NodeID, filler, error) {
	h := m.Shards(shared)
	if h.Count(func(i int) bool { return h.Readable(i) || h.Members[i].Presumed }) < int(shared.Coding.Data) {
		return nil, nil, proto.E(proto.TooFewReplicas, "", command.Subject(shared), "too few shards are available to decode it")
	}
	members, err := m.cfg.Nodes.Extend(registry.ReplicaRule(p), nil, int(p.Replicas), int(p.MinReplicas), full...)
	return members, func(node proto.NodeID, clone state.Chunk) error {
		return m.cfg.Commands.Decode(ctx, node, clone, DescribeShards(h), 0)
	}, err
}

// placeClone places a clone on the holders of the original, which can copy locally. Other
// chunkservers stand in for holders that are missing, full, leaving or without the policy's label.
// Otherwise a chunk that is cloned after each snapshot would pass its shortage on faster than repair
// could end it. A clone on the cold tier moves up after its first write, as any chunk does.
func (m *Manager) placeClone(p proto.Policy, sources, full []proto.NodeID) ([]proto.NodeID, error) {
	rule, least, topology := registry.ReplicaRule(p), int(p.MinReplicas), m.cfg.Nodes.Topology()
	want := max(least, rule.Copies)
	holders := m.labeled(health.Without(sources, full...), rule)
	keep := bestOf(topology, health.Filter(holders, m.cfg.Nodes.Roomy), want, rule)
	if len(keep) == want {
		return keep, nil
	}
	others, err := m.cfg.Nodes.Extend(rule, keep, want-len(keep), least-len(keep), full...)
	if err != nil && len(holders) >= least {
		return bestOf(topology, holders, want, rule), nil
	}
	return append(keep, others...), err
}

// relocateClone replaces the members that share a host or rack, or are on the cold tier, if there
// are better ones. Repair postpones that for a hot chunk, and would start over with each clone.
// One member always stays, so that the copy does not depend on the network alone.
func (m *Manager) relocateClone(rule registry.Rule, members []proto.NodeID) []proto.NodeID {
	topology := m.cfg.Nodes.Topology().KeepingReserve()
	count := min(topology.Relocatable(members, rule, m.chunkSize), len(members)-1)
	if count == 0 {
		return members
	}
	keep := bestOf(topology, members, len(members)-count, rule)
	others, err := m.cfg.Nodes.Extend(rule, keep, count, count, members...)
	better := append(keep, others...)
	if err != nil || len(others) < count || !topology.Improves(members, others, rule) || !topology.Preserves(members, better, rule) {
		return members
	}
	return better
}

// bestOf returns the count nodes that suit a rule best, in their order.
func bestOf(t *registry.Topology, nodes []proto.NodeID, count int, rule registry.Rule) []proto.NodeID {
	chosen := t.Choose(nil, nodes, count, rule)
	return health.Filter(nodes, func(node proto.NodeID) bool { return slices.Contains(chosen, node) })
}

// fillClone is steps 2 and 3 of Unshare.
func (m *Manager) fillClone(ctx context.Context, clone state.Chunk, fill filler) (state.Chunk, error) {
	var noSpace atomic.Int32
	failed := m.cfg.Commands.Each(clone.Chain, "clone", clone, func(node proto.NodeID) error {
		err := fill(node, clone)
		if proto.KindOf(err) == proto.NoSpace {
			noSpace.Add(1)
		}
		return err
	})
	switch full := int(noSpace.Load()) == len(failed); {
	case len(failed) == 0:
		return clone, nil
	case len(failed) < len(clone.Chain):
		return m.replace(ctx, clone, failure{suspects: failed, full: full})
	case full:
		_, err := m.cfg.Store.Propose(&state.DropAssigned{Inode: clone.Inode, Chunks: []proto.ChunkID{clone.ID}})
		return clone, cmp.Or(err, errAllFull)
	}
	return clone, proto.E(proto.Unavailable, "", command.Subject(clone), "no chunkserver could copy the shared chunk; try again")
}
