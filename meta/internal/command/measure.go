package command

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Measure has a chunkserver add up the files of its replicas for some time. It returns nil if the
// chunkserver does not answer.
func (s *Sender) Measure(ctx context.Context, node proto.NodeID, buckets uint32, limit time.Duration) *pb.ReplicaSpace {
	ctx, cancel := context.WithTimeout(ctx, limit+s.Timeout)
	defer cancel()
	measure := &pb.MeasureReplicas{Buckets: buckets, WaitMs: uint32(limit.Milliseconds())}
	result, _ := s.Nodes.Execute(ctx, node, 0, &pb.NodeCommand{Epoch: uint64(s.Cluster.Epoch), Command: &pb.NodeCommand_Measure{Measure: measure}})
	return result.GetSpace()
}
