package command

import (
	"context"

	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Reserve has a node allocate blocks of its replica, which it creates if the chunk is not committed.
// With sync, that is durable when it returns.
func (s *Sender) Reserve(ctx context.Context, node proto.NodeID, c state.Chunk, blocks blockset.Set, sync bool) error {
	_, err := s.send(ctx, s.CopyTimeout, node, c.ID, &pb.NodeCommand{Command: &pb.NodeCommand_Reserve{Reserve: &pb.ReserveBlocks{
		Chunk: uint64(c.ID), Version: uint64(c.Version), Create: !c.Committed, Blocks: blocks.Encode(nil), Unsynced: !sync,
	}}})
	return err
}

// Release has a node end the reservation of blocks of its replica. It returns the encoded
// reservation that remains.
func (s *Sender) Release(ctx context.Context, node proto.NodeID, chunk proto.ChunkID, blocks blockset.Set) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	result, err := s.Nodes.Execute(ctx, node, chunk, &pb.NodeCommand{
		Epoch:   uint64(s.Cluster.Epoch),
		Command: &pb.NodeCommand_Release{Release: &pb.ReleaseBlocks{Chunk: uint64(chunk), Blocks: blocks.Encode(nil)}},
	})
	return result.GetReserved(), err
}

// reservation asks the sources for the reservation that a copy must have. nil: there is none.
func (s *Sender) reservation(ctx context.Context, c state.Chunk, sources []proto.NodeID) (reserved []byte, err error) {
	for i := 0; c.Reserving && reserved == nil && i < len(sources); i++ {
		reserved, err = s.Release(ctx, sources[i], c.ID, nil)
	}
	return reserved, err
}

// copyReserved is copy for a replica of c itself, which takes the reservation along.
func (s *Sender) copyReserved(ctx context.Context, node proto.NodeID, c state.Chunk, sources []proto.NodeID, command *pb.CopyChunk) (err error) {
	if command.Reserved, err = s.reservation(ctx, c, sources); err != nil {
		return err
	}
	return s.copy(ctx, node, sources, command)
}
