package metacache

import (
	"slices"
	"testing"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestPoolKeepsPoliciesApart(t *testing.T) {
	var p pool
	stock := func(policy uint32) []proto.InodeID {
		ino := uint64(100 + policy)
		return p.stock(policy, &pb.ReserveReply{Files: []uint64{ino}, Chunks: []*pb.ChunkLocation{{}}}, map[uint64]bool{ino: true})
	}
	for policy := range uint32(maxPooledPolicies) {
		if unused := stock(policy); len(unused) > 0 {
			t.Fatalf("%v were returned early", unused)
		}
	}
	if r, ok := p.take(true, 50); ok {
		t.Errorf("took %v, which was placed for another policy", r.ino)
	}
	if req := p.refill(50); req.Policy == nil || *req.Policy != 50 {
		t.Errorf("request %v", req)
	}
	if unused := stock(50); !slices.Equal(unused, []proto.InodeID{100}) {
		t.Errorf("%v made room", unused)
	}
	if r, _ := p.take(true, 3); r.ino != 103 || !p.remove(150) || p.remove(103) {
		t.Errorf("took %v, leaving %v", r.ino, p.files)
	}
}
