package reconcile

import (
	"slices"
	"testing"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestTheNewestDecodableGroupIsChosen(t *testing.T) {
	shard := func(version proto.Version, checksum uint64, index int) foundShard {
		g := group{owner: owner{chunk: 1}, version: version, Layout: state.Layout{Data: 2, Parity: 1}}
		g.checksums[0] = checksum
		return foundShard{g, index}
	}
	r := &Reconciler{reports: map[proto.NodeID]*report{
		1: {complete: true, shards: []foundShard{shard(2, 1, 0), shard(5, 2, 2), shard(8, 3, 0)}},
		2: {complete: true, shards: []foundShard{shard(2, 1, 1), shard(5, 2, 0), shard(8, 3, 0)}},
		3: {complete: true, shards: []foundShard{shard(2, 1, 2), shard(8, 4, 1)}}, // of another history
		4: {shards: []foundShard{shard(8, 3, 1)}},
	}}
	if g := r.newestGroups()[owner{chunk: 1}]; g.version != 5 || !slices.Equal(g.nodes, []proto.NodeID{2, 0, 1}) {
		t.Errorf("%+v", g)
	}
}

func TestDescriptionsOutOfRangeAreIgnored(t *testing.T) {
	for _, found := range []*pb.FoundShard{
		{},
		{Index: 3, Coding: &pb.Coding{Data: 2, Parity: 1, Shards: make([]*pb.Shard, 3)}},
		{Coding: &pb.Coding{Data: 2, Parity: 1, Shards: make([]*pb.Shard, 4)}},
		{Coding: &pb.Coding{Data: 20, Parity: 1, Shards: make([]*pb.Shard, 21)}},
	} {
		if s, ok := parseShard(state.New(), found); ok {
			t.Errorf("%v is read as %+v", found, s)
		}
	}
}
