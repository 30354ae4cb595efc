package chunk

import (
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/internal/cputime"
	"github.com/distrifs/distrifs/internal/erasure"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// BenchmarkCoding handles a chunk in 4+2 over TCP, beside the same work on a replica. cpu-s/GiB is
// the processor time of all parties for each GiB of the chunk.
func BenchmarkCoding(b *testing.B) {
	const size, piece = proto.DefaultChunkSize, pipeline.MaxPayload
	client := pipeline.NewClient(pipeline.ClientOptions{})
	defer client.Close()
	var sessions []*session // 0 has the replica, 1 to 6 the shards, and 7 gets copies
	var nodes []*pb.Replica
	coding := &pb.Coding{Data: 4, Parity: 2, Cell: erasure.CellSize, Matrix: erasure.Matrix}
	for node := range 8 {
		store := benchStore(b)
		server := pipeline.NewServer(store, client, pipeline.ServerOptions{})
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		must(b, err)
		go server.Serve(listener)
		defer server.Shutdown(b.Context())
		sessions = append(sessions, &session{agent: newAgent(store, agentOptions{log: slog.New(slog.DiscardHandler), forget: func(uuid.UUID) {}, peers: client, writer: client})})
		nodes = append(nodes, &pb.Replica{Node: uint32(node + 2), Address: listener.Addr().String()})
	}
	for shard := range 6 {
		coding.Shards = append(coding.Shards, &pb.Shard{Chunk: uint64(firstShard + shard), Version: 1, Replica: nodes[shard+1]})
	}
	for off, data := uint64(0), randomContent(piece); off < size; off += piece {
		must(b, write(sessions[0].store, testChunk(1), 1, off, data, true))
	}
	run := func(name string, work func() error) {
		b.Run(name, func(b *testing.B) {
			b.SetBytes(size)
			var spent time.Duration
			for b.Loop() {
				before := cputime.Process()
				must(b, work())
				spent += cputime.Process() - before
			}
			b.ReportMetric(spent.Seconds()/float64(b.N)*16, "cpu-s/GiB")
		})
	}
	encode := func() (err error) {
		for shard := range 6 {
			must(b, sessions[shard+1].store.Delete(proto.ChunkID(firstShard+shard), 1, 1))
			sessions[shard+1].store.reclaim(b.Context())
		}
		coding, err = sessions[0].encode(b.Context(), &pb.EncodeChunk{Chunk: 1, Version: 1, Coding: coding})
		return err
	}
	must(b, encode())
	run("encode", encode)
	degraded := protobuf.CloneOf(coding)
	degraded.Shards[0].Replica, degraded.Shards[2].Replica = nil, nil
	copyAs := func(name string, order *pb.CopyChunk) {
		run(name, func() error {
			defer sessions[7].store.reclaim(b.Context())
			defer sessions[7].store.Delete(proto.ChunkID(order.Chunk), 1, 1)
			return sessions[7].copy(b.Context(), proto.ChunkID(order.Chunk), order)
		})
	}
	copyAs("copy replica", &pb.CopyChunk{Chunk: 1, Version: 1, Sources: nodes[:1]})
	copyAs("rebuild", &pb.CopyChunk{Chunk: firstShard, Version: 1, Coded: degraded, Rebuild: true})
	copyAs("decode", &pb.CopyChunk{Chunk: 2, Version: 1, Coded: coding})
	readAs := func(name string, read func(p []byte, off int64) (int, error)) {
		run(name, func() error {
			var group errgroup.Group
			group.SetLimit(8)
			for off := int64(0); off < size; off += piece {
				group.Go(func() error {
					buffer := pipeline.GetBuffer(piece)
					defer buffer.Release()
					_, err := read(buffer.Bytes, off)
					return err
				})
			}
			return group.Wait()
		})
	}
	readAs("read replica", func(p []byte, off int64) (int, error) {
		return client.Read(b.Context(), pipeline.ReadRequest{Chunk: testChunk(1), Version: 1, Offset: uint64(off), From: pipeline.Hop{Address: nodes[0].Address}}, p)
	})
	for k, c := range []*pb.Coding{coding, degraded} {
		set, err := sessions[7].newShardSet(c)
		must(b, err)
		readAs([]string{"read shards", "read without two"}[k], func(p []byte, off int64) (int, error) { return set.layout.Read(b.Context(), set, p, off) })
	}
}
