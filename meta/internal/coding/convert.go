package coding

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/distrifs/distrifs/internal/erasure"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/chain"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// revokeTimeout bounds how long a job keeps its stream while a client writes back.
const revokeTimeout = 20 * time.Second

func layoutOf(p proto.Policy) state.Layout {
	return state.Layout{Data: p.Data, Parity: p.Parity, Matrix: erasure.Matrix, Cell: erasure.CellSize}
}

func (m *Manager) planEncode(c state.Chunk, req Request) Job {
	if _, held := m.held.Load(c.ID); held || !c.Policy.Coded() || !m.cfg.Chains.Intact(&c) {
		return Job{}
	}
	free := slices.DeleteFunc(slices.Clone(c.Chain), req.Busy)
	if len(free) == 0 {
		return Job{Blocked: true}
	}
	// Each target gets only a fraction of what the encoder reads, and gives no stream for that.
	targets := m.placeShards(c.Policy, req.Bytes)
	if targets == nil {
		return Job{}
	}
	// Taking turns keeps one bad replica from failing every attempt.
	encoder := free[m.turn.Add(1)%uint64(len(free))]
	return m.job(c, "encoding", &m.changes, []proto.NodeID{encoder}, func(ctx context.Context) (err error) {
		layout := layoutOf(c.Policy)
		if c.References == 0 {
			if c, err = m.seal(ctx, c); err != nil {
				return err
			}
		}
		result, err := m.cfg.Store.Propose(&state.AssignShards{Chunk: c.ID, Version: c.Version, Layout: layout, Nodes: targets})
		if err != nil {
			return err
		}
		if err = m.encode(ctx, result.Chunks[0], encoder, req.Rate); err == nil {
			return nil
		}
		if m.dropShards(c.ID); m.hasChanged(c) {
			return errChanged
		}
		return err
	}).storing(targets, req.Bytes/uint64(c.Policy.Data))
}

// hasChanged reports whether a chunk has been freed, unsealed or given another chain.
func (m *Manager) hasChanged(c state.Chunk) bool {
	now, _ := m.cfg.Store.Chunk(c.ID)
	return now.Version != c.Version
}

// seal is step 1 of encoding.
func (m *Manager) seal(ctx context.Context, c state.Chunk) (state.Chunk, error) {
	revoking, cancel := context.WithTimeout(ctx, revokeTimeout)
	defer cancel()
	release, err := m.cfg.Revoke(revoking, "seal a chunk of", c.Inode)
	revoked := err == nil
	if revoked {
		defer release()
	} else if proto.KindOf(err) != proto.Stale {
		return c, err
	}
	unlock, ok := m.cfg.Locks.TryLock(c.ID) // clients wait for the claim
	if !ok {
		return c, errChanged
	}
	defer unlock()
	var now state.Chunk
	stillDue := func() (err error) {
		m.cfg.Store.Read(func(st *state.State) {
			_, trashed := state.TrashOf(st).Kept(c.Inode) // then nobody has a lease
			if now, _ = st.Chunk(c.ID); !revoked && !trashed || now.Policy != c.Policy || !st.WantsShards(now) || !m.isIdle(st, now) {
				err = errChanged
			}
		})
		return err
	}
	if stillDue() != nil || !m.cfg.Chains.Intact(&now) {
		return c, errChanged
	}
	return m.cfg.Chains.Seal(ctx, now, stillDue)
}

// encode is steps 3 to 5 of encoding.
func (m *Manager) encode(ctx context.Context, c state.Chunk, encoder proto.NodeID, rate uint64) error {
	shards := c.Coding.Shards
	result, err := m.cfg.Commands.Encode(ctx, encoder, c, chain.DescribeShards(m.cfg.Chains.Shards(c)), rate)
	if err != nil {
		if !m.hasChanged(c) {
			m.avoid(shards, proto.ChunkID(result.GetFailedShard()), err)
		}
		return err
	}
	commit, err := commitOf(shards, result.GetEncoded())
	if err != nil {
		return err
	}
	// Otherwise the shards would look lost until their chunkservers' next heartbeats.
	errs := make([]error, len(shards))
	syncx.Each(shards, len(shards), func(i int, s state.Shard) { errs[i] = m.cfg.Commands.ConfirmShard(ctx, s) })
	if err := errors.Join(errs...); err != nil {
		return err
	}
	unlock, err := m.cfg.Locks.Lock(ctx, c.ID)
	if err != nil {
		return err
	}
	defer unlock()
	if confirmed := m.cfg.Nodes.IntactShards(c); confirmed < len(shards) {
		return proto.E(proto.Unavailable, "", "", fmt.Sprintf("only %d of %d shards are confirmed", confirmed, len(shards)))
	}
	if _, err := m.cfg.Store.Propose(commit); err != nil {
		return err
	}
	m.encoded.Add(1)
	m.cfg.Log.Debug("chunk encoded", "chunk", c.ID, "from", c.Chain, "to", c.Coding.Nodes())
	return nil
}

func commitOf(shards []state.Shard, encoded *pb.Coding) (*state.CommitShards, error) {
	if !slices.EqualFunc(shards, encoded.GetShards(), func(a state.Shard, b *pb.Shard) bool { return uint64(a.ID) == b.GetChunk() }) {
		return nil, proto.E(proto.Malformed, "", "", "the encoder answered with other shards than it was given")
	}
	commit := &state.CommitShards{First: shards[0].ID, Length: encoded.Length}
	for _, s := range encoded.Shards {
		commit.Checksums = append(commit.Checksums, s.Checksum)
	}
	return commit, nil
}

// avoid keeps new placements off the chunkserver of a shard that could not be stored.
func (m *Manager) avoid(shards []state.Shard, failed proto.ChunkID, cause error) {
	for _, s := range shards {
		switch {
		case s.ID != failed:
		case proto.KindOf(cause) == proto.NoSpace:
			m.cfg.Nodes.Full([]proto.NodeID{s.Node})
		default:
			m.cfg.Nodes.Suspect([]proto.NodeID{s.Node})
		}
	}
}

// dropShards ends an attempt. If it fails, the next scan repeats it.
func (m *Manager) dropShards(id proto.ChunkID) {
	if _, err := m.cfg.Store.Propose(&state.DropShards{Chunk: id}); err != nil {
		m.cfg.Log.Debug("cannot free the shards of an unfinished encoding", "chunk", id, "error", err)
	}
}

func (m *Manager) planDecode(c state.Chunk, req Request) Job {
	if c.HasPolicyShards() {
		return Job{}
	}
	targets := m.placeReplicas(c, req.Busy)
	if targets == nil {
		return Job{Blocked: true}
	}
	return m.job(c, "decoding", &m.changes, targets, func(ctx context.Context) error {
		return m.decode(ctx, c, targets, req.Rate)
	}).storing(targets, c.Coding.Length)
}

// DecodeAndHold turns a coded chunk into replicas, and keeps it from being encoded until resume is
// called. Calls for one chunk must not overlap.
func (m *Manager) DecodeAndHold(ctx context.Context, c state.Chunk, rate uint64) (resume func(), err error) {
	if m.cfg.Nodes.IntactShards(c) < len(c.Coding.Shards) || !m.changes.Due(c.ID, m.cfg.Now()) {
		return nil, errChanged
	}
	targets := m.placeReplicas(c, func(proto.NodeID) bool { return false })
	if targets == nil {
		return nil, proto.E(proto.NoSpace, "", "", "too few chunkservers have space to decode the chunk")
	}
	defer m.cfg.Nodes.Charge(targets, c.Coding.Length)()
	m.held.Store(c.ID, nil)
	resume = func() { m.held.Delete(c.ID) }
	err = m.decode(ctx, c, targets, rate)
	if m.changes.Record(c.ID, err == nil, m.cfg.Now()); err != nil {
		resume()
		return nil, err
	}
	return resume, nil
}

func (m *Manager) decode(ctx context.Context, c state.Chunk, targets []proto.NodeID, rate uint64) error {
	unlock, ok := m.cfg.Locks.TryLock(c.ID) // it keeps package gc from deleting the copies
	if !ok {
		return errChanged
	}
	defer unlock()
	if m.hasChanged(c) {
		return errChanged
	}
	shards := chain.DescribeShards(m.cfg.Chains.Shards(c))
	failed := m.cfg.Commands.Each(targets, "decode", c, func(node proto.NodeID) error {
		return m.cfg.Commands.Decode(ctx, node, c, shards, rate)
	})
	for _, node := range targets { // one may have died while the others were copying
		if held := m.cfg.Nodes.Holds(node, c); len(failed) > 0 || held != (registry.Replica{Version: c.Version}) || !m.cfg.Nodes.Connected(node) {
			return proto.E(proto.Unavailable, "", "", fmt.Sprintf("not all of the chunkservers %v have a copy", targets))
		}
	}
	if now, _ := m.cfg.Store.Chunk(c.ID); now.Policy != c.Policy {
		return errChanged
	}
	defer m.cfg.Chains.BeginChange(c.ID)()
	next, err := m.cfg.Chains.Set(c, targets, chain.Convert)
	if err != nil {
		return err
	}
	m.decoded.Add(1)
	m.cfg.Chains.Advance(ctx, next, targets) // repair retries those that fail
	return nil
}
