package chain

import (
	"context"

	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto/pb"
)

// Seal makes a committed chunk shared, so that its bytes never change again. It raises the
// version and keeps its location hidden until the log says that it is shared, so no client ever learns the
// new version as one to write to. The caller holds the chunk's lock. Package coding has the rest of
// the argument.
//
// proceed is asked once no write can succeed any more. If it returns an error, the chunk stays writable.
func (m *Manager) Seal(ctx context.Context, c state.Chunk, proceed func() error) (state.Chunk, error) {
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
		}
		coding.Shards = append(coding.Shards, shard)
	}
	return coding
}
