package main

import (
	"strings"
	"testing"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestStatusShowsMisplacedChunksAndExhaustedInodes(t *testing.T) {
	var text strings.Builder
	err := printStatus(&text, &pb.StatusReply{
		Chunks: &pb.ChunkStatus{Misplaced: 7},
		Nodes:  []*pb.NodeStatus{{Alive: true, Disks: []*pb.DiskStatus{{Fault: proto.DiskFull, TotalInodes: 300}}}},
	})
	for _, want := range []string{"7 on too few hosts  <---", "all 300 inodes are in use"} {
		if err != nil || !strings.Contains(text.String(), want) {
			t.Errorf("no %q in\n%s(%v)", want, &text, err)
		}
	}
}
