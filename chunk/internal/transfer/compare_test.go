package transfer

import (
	"context"
	"log/slog"
	"slices"
	"testing"

	"github.com/google/uuid"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/internal/blockhash"
	"github.com/distrifs/distrifs/internal/blockhash/crctest"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// letterPeers have a block for each letter of their address, and zeros for a dot.
type letterPeers struct{ FakePeers }

func (letterPeers) Hashes(_ context.Context, r pipeline.ReadRequest, _ int) ([]blockhash.Hash, error) {
	from := r.From
	var data []byte
	for _, letter := range []byte(from.Address) {
		if letter == '.' {
			data = append(data, make([]byte, proto.BlockSize)...)
		} else {
			data = append(data, crctest.Blocks(letter, 1)...)
		}
	}
	return blockhash.Of(data), nil
}

func TestCompare(t *testing.T) {
	for _, c := range []struct {
		name     string
		replicas []string
		written  int // attempts during which block 1 is written
		blocks   uint32
		variants []uint32
		kind     proto.Kind
	}{
		{name: "equal", replicas: []string{"ab", "ab..", "ab"}, variants: []uint32{0, 0, 0}},
		{name: "one differs", replicas: []string{"ab", "aX", "ab"}, blocks: 1, variants: []uint32{0, 1, 0}},
		{name: "all differ", replicas: []string{"abc", "aXc", "ab"}, blocks: 2, variants: []uint32{0, 1, 2}},
		{name: "written for a while", replicas: []string{"ab", "aX", "aX"}, written: 3, blocks: 1, variants: []uint32{0, 1, 1}},
		{name: "written all the time", replicas: []string{"ab", "aX"}, written: 1000, kind: proto.Busy},
	} {
		s := OpenJoined(t, DirOptions(disk.NewMem(), "/data"))
		track := func(_ uuid.UUID, _ uint64, blocks int) func() []bool {
			written := make([]bool, blocks)
			written[1], c.written = c.written > 0, c.written-1
			return func() []bool { return written }
		}
		cmd := &pb.CompareReplicas{Chunk: 1, Version: 1}
		for i, letters := range c.replicas {
			cmd.Members = append(cmd.Members, &pb.Replica{Node: uint32(s.Identity().Node()) + uint32(i), Address: letters})
		}
		w := New(s, Network{Peers: letterPeers{}, TrackWrites: track}, slog.New(slog.DiscardHandler))
		got, err := w.Compare(t.Context(), cmd)
		if proto.KindOf(err) != c.kind || got.GetBlocks() != c.blocks || !slices.Equal(got.GetVariants(), c.variants) {
			t.Errorf("%s: %v, %v", c.name, got, err)
		}
	}
}
