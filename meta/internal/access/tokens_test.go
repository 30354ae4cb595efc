package access

import (
	"testing"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestEachShardGetsAReadToken(t *testing.T) {
	caller := &Caller{Identity: 7, Keys: auth.NewTokenKeys([]*pb.NodeSecurity_TokenKey{{Generation: 1, Key: []byte("key")}})}
	cluster, shards := proto.ClusterID{1}, []*pb.Shard{{Chunk: 2, Version: 8}, {Chunk: 3, Version: 9}}
	location := &pb.ChunkLocation{Chunk: 1, Version: 3, Shared: true, Coding: &pb.Coding{Shards: shards}}
	Issuer{Caller: caller, Cluster: cluster}.File(2, location)
	for _, s := range shards {
		read := auth.ChunkAccess{Identity: 7, Chunk: cluster.ChunkUUID(proto.ChunkID(s.Chunk)), Version: proto.Version(s.Version), Right: proto.RightRead}
		if !caller.Keys.Verify(proto.ChunkTokenOf(s.ReadToken), read) {
			t.Errorf("shard %v cannot be read", s)
		}
	}
	if len(location.ChainToken) > 0 {
		t.Error("a coded chunk has a token to write or sync")
	}
}
