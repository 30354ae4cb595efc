package chunkmap

import (
	"log/slog"
	"testing"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestASlowReplyDoesNotBringBackAReplacedChunk(t *testing.T) {
	m := New(nil, slog.New(slog.DiscardHandler), 0)
	slow := m.Stamp()
	m.Put(1, 0, Location{Chunk: 8, Version: 1, Committed: true})
	m.Fill(m.Stamp(), 1, 0, Location{Chunk: 8, Version: 2, Committed: true})
	m.Fill(slow, 1, 0, Location{Chunk: 7, Version: 5, Committed: true, Shared: true})
	if loc, _ := m.Get(1, 0); loc.Chunk != 8 || loc.Version != 2 {
		t.Errorf("after a slow reply: %+v", loc)
	}
	m.Fill(m.Stamp(), 1, 0, Location{Chunk: 9, Version: 1, Committed: true})
	if loc, _ := m.Get(1, 0); loc.Chunk != 9 {
		t.Errorf("after a later reply: %+v", loc)
	}
}

func TestAnUnknownCodingIsNeitherAHoleNorWritable(t *testing.T) {
	loc := FromWire(&pb.ChunkLocation{Chunk: 1, Committed: true, Coding: &pb.Coding{Matrix: 9}})
	if loc.Chunk != 1 || !loc.Shared || proto.KindOf(loc.Coding.Err) != proto.NotSupported {
		t.Errorf("%+v", loc)
	}
}

func TestAnUnsealedChunkIsWritable(t *testing.T) {
	m := New(nil, nil, 0)
	m.Put(1, 0, Location{Chunk: 5, Version: 3, Committed: true, Shared: true})
	m.Put(1, 0, Location{Chunk: 5, Version: 4, Committed: true})
	if _, ok := m.Take(1, 0); !ok {
		t.Error("it is still taken for shared")
	}
}
