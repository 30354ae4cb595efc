package command

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/internal/background"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	minPacedRate = 128 << 10 // bytes per second of one among several jobs on a busy disk
	promoteEvery = time.Second
)

// PacingDelay is how much longer work on so many bytes may take in the background.
func PacingDelay(bytes uint64) time.Duration { return time.Duration(bytes/minPacedRate) * time.Second }

// prioritize marks a command of background work as such. If the work is promoted before ctx ends,
// which it must, a query for the chunk tells the node. That is repeated, because it may overtake the
// command.
func (s *Sender) prioritize(ctx context.Context, node proto.NodeID, chunk proto.ChunkID, command *pb.NodeCommand) *pb.NodeCommand {
	if command.Background = background.Is(ctx); !command.Background {
		return command
	}
	go func() {
		select {
		case <-ctx.Done():
		case <-background.Promoted(ctx):
			for s.Query(ctx, node, chunk) == nil && syncx.Sleep(ctx, promoteEvery) == nil {
			}
		}
	}()
	return command
}

// Prepare lets nodes get ready, at the pace of background work, for a change of the chunk's version.
// That is what a query means in the background. It returns the nodes that did not answer.
func (s *Sender) Prepare(ctx context.Context, nodes []proto.NodeID, c state.Chunk) (failed []proto.NodeID) {
	return s.Each(nodes, "prepare", c, func(node proto.NodeID) error {
		query := &pb.NodeCommand_Query{Query: &pb.QueryReplica{Chunk: uint64(c.ID)}}
		_, err := s.send(ctx, s.CopyTimeout, node, c.ID, &pb.NodeCommand{Command: query})
		return err
	})
}
