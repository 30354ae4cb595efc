package agent

import (
	"testing"

	"github.com/distrifs/distrifs/internal/background"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestAQueryPromotesTheCopyOfItsChunk(t *testing.T) {
	var s session
	copying, done := s.prioritize(t.Context(), &pb.NodeCommand{Background: true, Command: &pb.NodeCommand_Copy{Copy: &pb.CopyChunk{Chunk: 2}}})
	defer done()
	for _, chunk := range []uint64{1, 2, 2} {
		s.prioritize(t.Context(), &pb.NodeCommand{Command: &pb.NodeCommand_Query{Query: &pb.QueryReplica{Chunk: chunk}}})
		if got := background.Is(copying); got != (chunk == 1) {
			t.Errorf("after a query for chunk %d, background is %v", chunk, got)
		}
	}
}
