package command

import (
	"context"

	"github.com/distrifs/distrifs/internal/background"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// CountWrites is Describe with the replica's write count, which may take a disk read.
func (s *Sender) CountWrites(ctx context.Context, node proto.NodeID, chunk proto.ChunkID) (*pb.ReplicaState, error) {
	command := &pb.NodeCommand_Query{Query: &pb.QueryReplica{Chunk: uint64(chunk), Writes: true}}
	return s.send(background.Without(ctx), s.Timeout, node, chunk, &pb.NodeCommand{Command: command})
}

// Confirm lets a member serve its unverified replica, if that still has this version and write count.
func (s *Sender) Confirm(ctx context.Context, chunk proto.ChunkID, m registry.Member) error {
	command := &pb.ConfirmReplica{Chunk: uint64(chunk), Version: uint64(m.Holds.Version), Writes: m.Writes}
	_, err := s.send(background.Without(ctx), s.Timeout, m.Node, chunk, &pb.NodeCommand{Command: &pb.NodeCommand_Confirm{Confirm: command}})
	return err
}
