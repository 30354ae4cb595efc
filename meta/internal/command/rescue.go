package command

import (
	"context"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Rescue has the targets copy a replica from a failed disk, whatever its version and state, and store
// it under the chunk's version. With guess, they move what they had to the quarantine. It returns the
// targets that failed.
func (s *Sender) Rescue(ctx context.Context, targets []proto.NodeID, c state.Chunk, source registry.Member, guess bool, rate uint64) (failed []proto.NodeID) {
	return s.Each(targets, "rescue", c, func(node proto.NodeID) error {
		command := &pb.CopyChunk{
			Chunk: uint64(c.ID), Version: uint64(c.Version), Rate: rate, Afresh: true, Agreement: s.agreement(c.ID),
			OfChunk: uint64(c.ID), OfVersion: uint64(source.Holds.Version),
			// Releases up to 0.5.0 cannot salvage, but serve a sound replica.
			Salvage: !source.Holds.Sound() || source.Holds.Broken || node == source.Node,
		}
		if s.Nodes.Holds(node, c).Failing { // its replica stays on that disk
			command.Agreement = 0
		} else if guess {
			command.Agreement = pb.Agreement_AGREEMENT_GUESSED
		}
		return s.copyReserved(ctx, node, c, []proto.NodeID{source.Node}, command)
	})
}
