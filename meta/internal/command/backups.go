package command

import (
	"context"
	"sync"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// StoreBackup sends a node the next piece of a backup. It waits until ctx ends.
func (s *Sender) StoreBackup(ctx context.Context, node proto.NodeID, piece *pb.StoreBackup) error {
	command := &pb.NodeCommand_StoreBackup{StoreBackup: piece}
	_, err := s.Nodes.Order(ctx, node, 0, &pb.NodeCommand{Epoch: uint64(s.Cluster.Epoch), Background: true, Command: command})
	return err
}

// SyncRevocations waits until the live nodes have stored the revocations, which precede every
// command on their streams. A node that fails stores them when it can.
func (s *Sender) SyncRevocations(ctx context.Context) {
	var group sync.WaitGroup
	defer group.Wait()
	for _, n := range s.Nodes.Status() {
		if !n.Alive || !n.Process.GetKeepsBackups() {
			continue
		}
		group.Go(func() {
			command := &pb.NodeCommand_SyncRevocations{SyncRevocations: &pb.SyncRevocations{}}
			if _, err := s.send(ctx, s.Timeout, proto.NodeID(n.Node), 0, &pb.NodeCommand{Command: command}); err != nil {
				s.Log.Info("a chunkserver has not stored the revocations yet", "node", n.Node, "error", err)
			}
		})
	}
}
