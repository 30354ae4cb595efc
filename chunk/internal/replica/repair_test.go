package replica_test

import (
	"bytes"
	"context"
	"math/rand/v2"
	"testing"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/chunk/internal/transfer"
	"github.com/distrifs/distrifs/internal/blockhash/crctest"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// holder is a chunkserver with a replica of chunk 1.
type holder struct {
	*store.Store
	mem     *disk.Mem
	version proto.Version
}

func newHolder(t *testing.T, v proto.Version, content []byte, flips ...int64) *holder {
	mem := disk.NewMem()
	h := &holder{OpenJoined(t, DirOptions(mem, "/data")), mem, v}
	Must(t, Write(h.Store, Chunk(1), v, 0, content, true))
	Must(t, h.Sync(Chunk(1), v))
	for _, at := range flips {
		Flip(t, mem, ChunkFile(1), at)
	}
	return h
}

func (h *holder) source() replica.Source {
	from := transfer.LocalSource(h.Store, Chunk(1), h.version)
	if h.version < 3 {
		return replica.Lagging(from)
	}
	return from
}

// G1: damaged blocks are taken from replicas whose damage is elsewhere or whose version is older,
// but never from one with other bytes there.
func TestMend(t *testing.T) {
	const length = 500_000
	content := RandomBytes(rand.New(rand.NewPCG(5, 6)), length)
	older := bytes.Clone(content)
	copy(older[200_000:300_000], make([]byte, 100_000)) // written since
	for _, c := range []struct {
		name   string
		flips  []int64
		others []*holder
		want   proto.Kind
	}{
		{"elsewhere", []int64{5, 100_000}, []*holder{newHolder(t, 3, content, 6, 400_000), newHolder(t, 3, content, 100_001)}, proto.OK},
		{"an older replica has it", []int64{5}, []*holder{newHolder(t, 3, content, 6), newHolder(t, 2, older)}, proto.OK},
		{"an older replica is older there", []int64{250_000}, []*holder{newHolder(t, 3, content, 250_001), newHolder(t, 2, older)}, proto.DataCorrupt},
		{"behind the end", []int64{length + 3}, []*holder{newHolder(t, 3, content)}, proto.OK},
		{"nobody", []int64{5}, nil, proto.DataCorrupt},
		{"nothing is damaged", nil, nil, proto.OK},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := newHolder(t, 3, content, c.flips...)
			_ = h.Verify(t.Context(), 1) // finds the first
			var others []replica.Source
			for _, other := range c.others {
				others = append(others, other.source())
			}
			WantKind(t, "mend", h.Repair(t.Context(), 1, 3, others), c.want)
			if got := h.Replicas().State(1).Corrupt; got != (c.want != proto.OK) {
				t.Errorf("corrupt: %v", got)
			}
			if c.want != proto.OK {
				return
			}
			after := AcceptUnclean(t, Reopen(t, h.mem.CrashClone(1)))
			if got, err := Read(t, after, Chunk(1), 3, 0, Capacity); err != nil || !bytes.Equal(got, content) {
				t.Errorf("after a power cut it has %d bytes, %v", len(got), err)
			}
			Must(t, after.Verify(t.Context(), 1))
		})
	}
	h := newHolder(t, 3, content)
	WantKind(t, "another version", h.Repair(t.Context(), 1, 2, nil), proto.WrongVersion)
	WantKind(t, "another chunk", h.Repair(t.Context(), 2, 3, nil), proto.NoReplica)
}

func TestMendRefusesAnOlderBlockWithTheSameChecksum(t *testing.T) { // G3
	h, older := newHolder(t, 3, crctest.Blocks('N', 2), 5), newHolder(t, 2, crctest.Blocks('O', 2))
	WantKind(t, "mend", h.Repair(t.Context(), 1, 3, []replica.Source{older.source()}), proto.DataCorrupt)
}

// overtakenSource runs a function after each read.
type overtakenSource struct {
	replica.Source
	after func()
}

func (s overtakenSource) Read(ctx context.Context, off uint64, dst []byte, sums []uint32) (int, error) {
	defer s.after()
	return s.Source.Read(ctx, off, dst, sums)
}

func TestMendKeepsAConcurrentWriteWithTheSameChecksum(t *testing.T) { // G3
	before, after := crctest.Blocks('O', 2), crctest.Blocks('N', 2)
	h := newHolder(t, 3, before, 5)
	from := overtakenSource{newHolder(t, 3, before).source(), func() { Must(t, Write(h.Store, Chunk(1), 3, 0, after, false)) }}
	Must(t, h.Repair(t.Context(), 1, 3, []replica.Source{from}))
	if !bytes.Equal(MustRead(t, h.Store, 3), after) {
		t.Error("the repair undid the write")
	}
}
