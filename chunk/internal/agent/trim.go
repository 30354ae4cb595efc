package agent

import (
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// findTails changes nothing, so it is safe under any epoch.
func (s *session) findTails(cmd *pb.FindTails) (tails []uint64, err error) {
	if len(cmd.Chunks) != len(cmd.Lengths) {
		return nil, proto.E(proto.Malformed, "find tails", "", "the numbers of chunks and lengths differ")
	}
	for i, id := range cmd.Chunks {
		if s.replicas.HasTail(proto.ChunkID(id), cmd.Lengths[i]) {
			tails = append(tails, id)
		}
	}
	return tails, nil
}
