package chain

import (
	"context"

	"github.com/distrifs/distrifs/meta/internal/command"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Seal makes a committed chunk shared, so that its bytes stop changing. It raises the version and
// keeps the location hidden until the log says that the chunk is shared, so no client learns the
// new version as one to write to. Package coding has the rest of the argument.
//
// proceed is called once no write can succeed any more; if it fails, the chunk stays writable. The
// caller holds the chunk's lock.
func (m *Manager) Seal(ctx context.Context, c state.Chunk, proceed func() error) (state.Chunk, error) {
	defer m.BeginChange(c.ID)()
	defer m.fencing.hide(c.ID)()
	c, err := m.raise(ctx, c, c.Chain, Convert)
	if err != nil {
		return c, err
	}
	if !m.cfg.Nodes.Intact(&c) {
		return c, unavailable("not every replica has confirmed the new version")
	}
	if err := proceed(); err != nil {
		return c, err
	}
	result, err := m.cfg.Store.Propose(&state.Seal{Chunk: c.ID, Version: c.Version})
	if err != nil {
		return c, err
	}
	return result.Chunks[0], nil
}

// unseal makes a sealed chunk writable at its next version. It keeps its id, so a restore of an
// older backup finds it. A coded one is first decoded as a clone would be, and its copies count for
// nothing until they are logged. The caller holds the chunk's lock.
func (m *Manager) unseal(ctx context.Context, ino proto.InodeID, index uint64, c state.Chunk) error {
	members, err := m.unsealedChain(ctx, c)
	if err != nil {
		return err
	}
	defer m.BeginChange(c.ID)()
	result, err := m.cfg.Store.Propose(&state.Unseal{
		Inode: ino, Index: index, SetChain: state.SetChain{Chunk: c.ID, From: c.Version, To: c.Version.Next(), Chain: members},
	})
	if proto.KindOf(err) == proto.NotFound {
		return proto.E(proto.Unavailable, "", command.Subject(c), "the file has changed meanwhile; try again")
	}
	if err == nil { // the writer reports a member that fails, as in any chain
		m.countDecoded(c)
		m.Resync(ctx, result.Chunks[0], m.Health(result.Chunks[0]).Lagging())
	}
	return err
}

func (m *Manager) countDecoded(was state.Chunk) {
	if was.Coded() {
		m.decoded.Add(1)
	}
}

// Decoded returns how many coded chunks writers have had turned into replicas in this term.
func (m *Manager) Decoded() uint64 { return m.decoded.Load() }

// unsealedChain returns a chain in which some member has the chunk's current version.
func (m *Manager) unsealedChain(ctx context.Context, c state.Chunk) ([]proto.NodeID, error) {
	if !c.Coded() {
		if m.query(ctx, c, nil); len(m.Health(c).Sources()) == 0 {
			return nil, proto.E(proto.TooFewReplicas, "", command.Subject(c), "no good replica is available")
		}
		return c.Chain, nil
	}
	ctx, full := command.TrackFull(ctx)
	members, fill, err := m.cloneShards(ctx, c, c.Policy, nil)
	if err != nil {
		return nil, err
	}
	failed := m.cfg.Commands.Each(members, "decode", c, func(node proto.NodeID) error { return fill(node, c) })
	short := health.Filter(failed, full.Contains)
	m.cfg.Nodes.Full(short)
	m.cfg.Nodes.Suspect(health.Without(failed, short...))
	if members = health.Without(members, failed...); len(members) >= int(c.Policy.MinReplicas) {
		return members, nil
	}
	if len(short) == len(failed) && m.cfg.Nodes.OthersFor(registry.ReplicaRule(c.Policy), nil) < int(c.Policy.MinReplicas) {
		return nil, proto.E(proto.NoSpace, "", command.Subject(c), "too few chunkservers have space to decode the chunk")
	}
	return nil, proto.E(proto.Unavailable, "", command.Subject(c), "too few chunkservers could decode the chunk; try again")
}

// Shards assesses a chunk that has shards.
func (m *Manager) Shards(c state.Chunk) health.Shards {
	return health.Shards{Chunk: c, Members: m.cfg.Nodes.ShardMembers(c)}
}

// DescribeShards converts a chunk's shards for clients and chunkservers. A shard that must not be
// read has no address.
func DescribeShards(h health.Shards) *pb.Coding {
	c := h.Chunk.Coding
	coding := &pb.Coding{
		Chunk: uint64(h.Chunk.ID), Version: uint64(c.Version),
		Data: uint32(c.Data), Parity: uint32(c.Parity), Cell: c.Cell, Matrix: uint32(c.Matrix), Length: c.Length,
	}
	for i, s := range c.Shards {
		shard := &pb.Shard{Chunk: uint64(s.ID), Version: uint64(s.Version), Checksum: s.Checksum, Replica: &pb.Replica{Node: uint32(s.Node)}}
		switch member := h.Members[i]; {
		case h.Readable(i):
			shard.Replica.Address, shard.Version = member.Address, uint64(member.Holds.Version)
		case member.Presumed || !h.Chunk.Coded():
			shard.Replica.Address = member.Address
		default: // an accusation may be withdrawn, and a failed disk may return
			shard.Corrupt = member.Connected && member.Holds.Corrupt && !member.Holds.Failing
		}
		coding.Shards = append(coding.Shards, shard)
	}
	return coding
}
