package chunkmap

import (
	"context"
	"log/slog"
	"maps"
	"testing"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// fakeMaster replies with the same chunks to every lookup and assignment.
type fakeMaster struct {
	reply   *pb.ChunkLocations
	room    uint32 // chunks that can be assigned
	reports []*pb.ReportChainFailureRequest
}

func newMap(master *fakeMaster) *Map { return New(master, slog.New(slog.DiscardHandler), 0) }

func (f *fakeMaster) GetChunkLocation(context.Context, *pb.GetChunkLocationRequest) (*pb.ChunkLocations, error) {
	return f.reply, nil
}

func (f *fakeMaster) AssignChunk(_ context.Context, r *pb.AssignChunkRequest) (*pb.ChunkLocations, error) {
	if r.Count > f.room {
		return nil, proto.NoSpace
	}
	return f.reply, nil
}

func (f *fakeMaster) ReportChainFailure(_ context.Context, r *pb.ReportChainFailureRequest) (*pb.ChunkLocation, error) {
	f.reports = append(f.reports, r)
	return &pb.ChunkLocation{Chunk: r.Chunk, Version: r.Version + 1}, nil
}

func TestAssign(t *testing.T) {
	chunk := &pb.ChunkLocation{Index: 2, Chunk: 7, Fresh: true, Chain: []*pb.Replica{{Node: 1, Address: "a"}}}
	m := newMap(&fakeMaster{reply: &pb.ChunkLocations{Chunks: []*pb.ChunkLocation{chunk}}, room: 1})
	if loc, err := m.Assign(t.Context(), 1, 2, 16); err != nil || loc.Chunk != 7 || !loc.Fresh {
		t.Errorf("with room for one chunk: %+v, %v", loc, err)
	}
	if _, ok := m.Take(1, 2); ok {
		t.Error("the chunk is fresh for a second writer")
	}
	if _, err := m.Assign(t.Context(), 1, 3, 1); proto.KindOf(err) != proto.Malformed {
		t.Errorf("a reply without the chunk: %v", err)
	}
	chunk.Shared = true
	if _, err := m.Assign(t.Context(), 1, 2, 1); proto.KindOf(err) != proto.Unavailable {
		t.Errorf("a shared chunk: %v", err)
	}
}

// Whatever the master replies, only the requested range is cached, and versions only grow.
func FuzzLocations(f *testing.F) {
	seed := func(chunks ...*pb.ChunkLocation) {
		raw, err := protobuf.Marshal(&pb.ChunkLocations{Chunks: chunks})
		if err != nil {
			f.Fatal(err)
		}
		f.Add(raw, uint64(3), raw)
	}
	seed(&pb.ChunkLocation{Index: 3, Chunk: 7, Version: 2, Committed: true, Chain: []*pb.Replica{{Node: 1, Address: "a:1"}, {Node: 2}}},
		&pb.ChunkLocation{Index: 5, Chunk: 8, Version: 1, Shared: true})
	seed(&pb.ChunkLocation{Index: 1 << 63}, &pb.ChunkLocation{Index: 3}, &pb.ChunkLocation{Index: 3, Chunk: 1}, &pb.ChunkLocation{})
	f.Fuzz(func(t *testing.T, first []byte, index uint64, second []byte) {
		const ino = 9
		if index > 1<<60 {
			return
		}
		master := &fakeMaster{reply: &pb.ChunkLocations{}}
		m := newMap(master)
		var before Location
		for _, raw := range [][]byte{first, second} {
			if protobuf.Unmarshal(raw, master.reply) != nil {
				continue
			}
			if _, err := m.Refresh(t.Context(), ino, index); err != nil {
				t.Fatal(err)
			}
			file, known := m.use(ino), map[uint64]entry{}
			if maps.Copy(known, file.others); file.hasFirst {
				known[0] = file.first
			}
			if len(known) > lookupCount || m.total != len(known) {
				t.Fatalf("%d locations, counted %d", len(known), m.total)
			}
			for k := range known {
				if k < index || k >= index+lookupCount {
					t.Fatalf("index %d from a reply about %d", k, index)
				}
			}
			now := known[index].Location
			if now.Chunk != 0 && now.Chunk == before.Chunk && now.Version < before.Version {
				t.Fatalf("version %d after %d", now.Version, before.Version)
			}
			before = now
		}
	})
}
