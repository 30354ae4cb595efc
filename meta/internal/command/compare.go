package command

import (
	"context"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func (s *Sender) agreement(id proto.ChunkID) pb.Agreement {
	if s.Agreement == nil {
		return pb.Agreement_AGREEMENT_UNKNOWN
	}
	return s.Agreement(id)
}

// Compare has the first of some members, which are in chain order, compare all their replicas.
func (s *Sender) Compare(ctx context.Context, c state.Chunk, members []proto.NodeID, rate uint64) (*pb.ReplicaDifference, error) {
	ctx, cancel := context.WithTimeout(ctx, s.copyTimeout(ctx, rate))
	defer cancel()
	compare := &pb.CompareReplicas{Chunk: uint64(c.ID), Version: uint64(c.Version), Rate: rate}
	for _, node := range members {
		compare.Members = append(compare.Members, s.replica(node))
	}
	command := &pb.NodeCommand{Epoch: uint64(s.Cluster.Epoch), Command: &pb.NodeCommand_Compare{Compare: compare}}
	result, err := s.Nodes.Execute(ctx, members[0], 0, s.prioritize(ctx, members[0], c.ID, command))
	if err != nil {
		return nil, err
	}
	if len(result.GetDifference().GetVariants()) != len(members) {
		return nil, proto.E(proto.Malformed, "compare", Subject(c), "the answer does not list every member")
	}
	return result.Difference, nil
}

// Overrule is Copy from the source that an operator or a guess has chosen among differing replicas.
func (s *Sender) Overrule(ctx context.Context, targets []proto.NodeID, c state.Chunk, source proto.NodeID, why pb.Agreement) (failed []proto.NodeID) {
	return s.Each(targets, "copy", c, func(node proto.NodeID) error {
		return s.copyReserved(ctx, node, c, []proto.NodeID{source}, &pb.CopyChunk{
			Chunk: uint64(c.ID), Version: uint64(c.Version), Agreement: why,
		})
	})
}
