package command

import (
	"context"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Encode has a holder of a sealed chunk write and verify its shards. The result may be present with
// an error, and then names the shard that failed.
func (s *Sender) Encode(ctx context.Context, node proto.NodeID, c state.Chunk, shards *pb.Coding, rate uint64) (*pb.CommandResult, error) {
	ctx, cancel := context.WithTimeout(ctx, s.copyTimeout(ctx, rate))
	defer cancel()
	return s.Nodes.Execute(ctx, node, c.ID, s.prioritize(ctx, node, c.ID, &pb.NodeCommand{Epoch: uint64(s.Cluster.Epoch), Command: &pb.NodeCommand_Encode{
		Encode: &pb.EncodeChunk{Chunk: uint64(c.ID), Version: uint64(c.Version), Coding: shards, Rate: rate},
	}}))
}

// ConfirmShard has a node state what it holds of a new shard. If the shard's chunk has a tag, the
// node first stores that, because the encoder's writes do not carry it.
func (s *Sender) ConfirmShard(ctx context.Context, shard state.Shard) error {
	tag := s.TagOf(shard.ID)
	if tag.IsZero() {
		return s.Query(ctx, shard.Node, shard.ID)
	}
	_, err := s.send(ctx, s.Timeout, shard.Node, shard.ID, &pb.NodeCommand{Command: &pb.NodeCommand_SetVersion{
		SetVersion: &pb.SetVersion{Chunk: uint64(shard.ID), Version: uint64(shard.Version), Tag: tag.Wire()},
	}})
	return err
}

// Decode has a node create its replica of c, which is a coded chunk or its clone, from shards.
func (s *Sender) Decode(ctx context.Context, node proto.NodeID, c state.Chunk, shards *pb.Coding, rate uint64) error {
	return s.copy(ctx, node, nil, &pb.CopyChunk{
		Chunk: uint64(c.ID), Version: uint64(c.Version), Coded: shards, Rate: rate, Afresh: s.Nodes.Holds(node, c).Accused,
	})
}

// Rebuild has a node hold a shard that matches its checksum. The node verifies the one that it has,
// if any, and otherwise fetches it from its holder or computes it from the others.
func (s *Sender) Rebuild(ctx context.Context, node proto.NodeID, shard state.Chunk, shards *pb.Coding, salvage bool, rate uint64) error {
	return s.copy(ctx, node, nil, &pb.CopyChunk{
		Chunk: uint64(shard.ID), Version: uint64(shard.Version), Coded: shards, Rebuild: true, Salvage: salvage, Rate: rate,
	})
}
