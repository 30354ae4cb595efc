package meta

import (
	"context"
	"fmt"
	"slices"
	"time"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The fake chunkservers' part in erasure coding. A shard has the length of its chunk, which stands
// for the contents, and the checksum of shard i is that length plus i.

// pause lets the chunkserver's latency pass. It returns false if the chunkserver has stopped.
func (n *fakeNode) pause(ctx context.Context) bool {
	n.mu.Lock()
	latency := n.latency
	n.mu.Unlock()
	if latency > 0 {
		n.pausing.Add(1)
		defer n.pausing.Add(-1)
		select {
		case <-time.After(latency):
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// running returns what a running chunkserver has of a chunk, or nil.
func (n *fakeNode) running(id uint64) *pb.ReplicaState {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cancel == nil {
		return nil
	}
	return n.replicas[proto.ChunkID(id)]
}

// used counts a replica as a full chunk, and a shard as a quarter of one.
func (n *fakeNode) used() (bytes uint64) {
	for _, r := range n.replicas {
		if proto.Version(r.Version).OfShard() {
			bytes += proto.DefaultChunkSize / 4
		} else {
			bytes += proto.DefaultChunkSize
		}
	}
	return bytes
}

func serves(r *pb.ReplicaState, version uint64) bool {
	return r != nil && r.Version == version && !r.Unclean && !r.Corrupt
}

// obeyCoded carries out an encoding or a copy from shards.
func (n *fakeNode) obeyCoded(ctx context.Context, command *pb.NodeCommand) {
	n.mu.Lock()
	refuse := n.refuse
	n.mu.Unlock()
	result, kind := &pb.CommandResult{Id: command.Id}, proto.OK
	if refuse != nil {
		kind = refuse(command)
	}
	what := "encode"
	switch order := command.GetCopy(); {
	case kind != proto.OK:
	case order == nil:
		kind = n.encode(command.GetEncode(), result)
	default:
		what, kind = n.copyCoded(order)
	}
	n.c.note("master -> %d: %s = %v", n.id, what, kind)
	if kind != proto.OK {
		result.Failure = proto.ToFailure(proto.E(kind, what, "", ""))
	}
	if n.pause(ctx) {
		result.State = n.running(max(command.GetCopy().GetChunk(), command.GetEncode().GetChunk()))
		n.set(func() { n.results = append(n.results, result) })
		n.kick()
	}
}

func (n *fakeNode) encode(order *pb.EncodeChunk, result *pb.CommandResult) proto.Kind {
	source := n.running(order.Chunk)
	if !serves(source, order.Version) {
		return proto.NoReplica
	}
	coding := protobuf.CloneOf(order.Coding)
	coding.Length = source.Length
	for i, s := range coding.Shards {
		target, stopped := n.c.node(s.Replica.Node), false
		if target.set(func() { stopped = target.cancel == nil || target.dropsShards }); stopped {
			result.FailedShard = s.Chunk
			return proto.Unavailable
		}
		shard := &pb.ReplicaState{Chunk: s.Chunk, Version: s.Version, Length: source.Length}
		target.hold(shard, false)
		target.set(func() { target.changed = append(target.changed, shard) }) // for its next regular heartbeat
		s.Checksum = source.Length + uint64(i)
	}
	result.Encoded = coding
	return proto.OK
}

func (n *fakeNode) copyCoded(order *pb.CopyChunk) (what string, kind proto.Kind) {
	coding := order.Coded
	own := slices.IndexFunc(coding.Shards, func(s *pb.Shard) bool { return s.Chunk == order.Chunk })
	var sources []int
	for i, s := range coding.Shards {
		if r := n.c.node(s.Replica.Node).running(s.Chunk); s.Replica.Address != "" && serves(r, s.Version) && r.Length+uint64(i) == s.Checksum {
			sources = append(sources, i)
		}
	}
	switch here := n.running(order.Chunk); {
	case order.Rebuild && here != nil && !here.Corrupt && here.Length == coding.Length:
		what = fmt.Sprintf("verify shard %d", own)
	case slices.Contains(sources, own):
		what = fmt.Sprintf("fetch shard %d", own)
	case len(sources) < int(coding.Data):
		return "decode", proto.NoReplica
	case order.Rebuild:
		what = fmt.Sprintf("rebuild shard %d", own)
	default:
		what = "decode"
	}
	n.hold(&pb.ReplicaState{Chunk: order.Chunk, Version: order.Version, Length: coding.Length}, false)
	return what, proto.OK
}
