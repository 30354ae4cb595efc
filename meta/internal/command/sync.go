package command

import (
	"context"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// SyncReplicas has a node make its replicas of chunks durable, and returns those for which it did.
func (s *Sender) SyncReplicas(ctx context.Context, node proto.NodeID, chunks []state.Chunk) (synced []proto.ChunkID) {
	ctx, cancel := context.WithTimeout(ctx, s.CopyTimeout)
	defer cancel()
	list := &pb.SyncReplicas{}
	for _, c := range chunks {
		list.Chunks, list.Versions = append(list.Chunks, uint64(c.ID)), append(list.Versions, uint64(c.Version))
	}
	result, _ := s.Nodes.Execute(ctx, node, 0, &pb.NodeCommand{Epoch: uint64(s.Cluster.Epoch), Command: &pb.NodeCommand_Sync{Sync: list}})
	for _, id := range result.GetSynced() {
		synced = append(synced, proto.ChunkID(id))
	}
	return synced
}

// IsFilled reports whether a node's replica shows no trace of a lost append between two offsets.
func (s *Sender) IsFilled(ctx context.Context, node proto.NodeID, c state.Chunk, start, end uint64) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, s.CopyTimeout)
	defer cancel()
	query := &pb.CheckFilled{Chunk: uint64(c.ID), Version: uint64(c.Version), Start: start, End: end}
	result, err := s.Nodes.Execute(ctx, node, 0, &pb.NodeCommand{Epoch: uint64(s.Cluster.Epoch), Command: &pb.NodeCommand_CheckFilled{CheckFilled: query}})
	return result.GetFilled(), err
}
