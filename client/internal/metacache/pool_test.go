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

// poolUser creates files from a pool whose refills arrive at once.
type poolUser struct {
	pool
	reserved uint64 // so far
}

func (p *poolUser) create(files int) {
	for range files {
		p.take(true, 0)
		req := p.refill(0)
		if req == nil {
			continue
		}
		reply, usable := &pb.ReserveReply{}, map[uint64]bool{}
		for i := range req.Files + req.Others {
			p.reserved++
			if usable[p.reserved] = true; i < req.Files {
				reply.Files, reply.Chunks = append(reply.Files, p.reserved), append(reply.Chunks, &pb.ChunkLocation{})
			} else {
				reply.Others = append(reply.Others, p.reserved)
			}
		}
		p.filling = false
		p.stock(0, reply, usable)
	}
}

func (p *poolUser) held() (count int) {
	p.each(func(proto.InodeID) { count++ })
	return count
}

func TestPoolFollowsItsUse(t *testing.T) {
	var p poolUser
	if p.create(10); p.held() > 2*firstPool {
		t.Errorf("it holds %d inodes after ten files", p.held())
	}
	p.create(5000)
	if unused := p.shrink(); len(unused) > 0 || p.target != poolWindow.Max {
		t.Errorf("a busy pool of %d gave back %d", p.target, len(unused))
	}
	before, unused := p.held(), p.shrink()
	if p.held() != 2*int(poolWindow.Min) || len(unused) != before-p.held() || slices.ContainsFunc(unused, p.remove) {
		t.Errorf("an idle pool of %d gave back %d, and holds %d", before, len(unused), p.held())
	}
	const rare = 100
	start := p.reserved
	for range rare {
		p.create(1)
		p.shrink()
	}
	if n := p.reserved - start; n > 6*rare {
		t.Errorf("%d rare creates reserved %d inodes", rare, n)
	}
}
