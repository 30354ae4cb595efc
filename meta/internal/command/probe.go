package command

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Probe has one chunkserver test its path to another. An error means that the witness has not
// testified, which says nothing about the target.
func (s *Sender) Probe(ctx context.Context, witness, target proto.NodeID, limit time.Duration) (reached bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, limit+s.Timeout)
	defer cancel()
	probe := &pb.ProbePeer{Peer: &pb.Replica{Node: uint32(target), Address: s.Nodes.LastAddress(target)}, TimeoutMs: uint32(limit.Milliseconds())}
	result, err := s.Nodes.Execute(ctx, witness, 0, &pb.NodeCommand{Epoch: uint64(s.Cluster.Epoch), Command: &pb.NodeCommand_Probe{Probe: probe}})
	if result != nil && proto.KindOf(err) == proto.Timeout {
		return false, nil
	}
	return err == nil, err
}
