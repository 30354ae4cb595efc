package command

import (
	"context"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// FindTails returns the chunks of which a node may store more than the lengths.
func (s *Sender) FindTails(ctx context.Context, node proto.NodeID, query *pb.FindTails) ([]uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	result, err := s.Nodes.Execute(ctx, node, 0, &pb.NodeCommand{Epoch: uint64(s.Cluster.Epoch), Command: &pb.NodeCommand_FindTails{FindTails: query}})
	return result.GetTails(), err
}

// Trim has a node free what its replica has beyond a length, if that still has the chunk's version.
func (s *Sender) Trim(ctx context.Context, node proto.NodeID, c state.Chunk, length uint64) error {
	_, err := s.send(ctx, s.CopyTimeout, node, c.ID, &pb.NodeCommand{Command: &pb.NodeCommand_Trim{
		Trim: &pb.TrimReplica{Chunk: uint64(c.ID), Version: uint64(c.Version), Length: length},
	}})
	return err
}
