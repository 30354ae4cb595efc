package replica_test

import (
	"bytes"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

func TestFormat3Golden(t *testing.T) {
	const size = 1<<20 + 8192 + 1024 - 1
	golden, err := os.ReadFile("testdata/compact3")
	Must(t, err)
	mem, content := disk.NewMem(), bytes.Repeat([]byte("0123456789"), 500)
	s := OpenJoined(t, DirOptions(mem, "/data"))
	Must(t, level16Step(s, nil))
	Must(t, Write(s, Chunk(1), 1, 0, content, true))
	Must(t, s.Close())
	if got := ContentOf(t, mem, ChunkFile(1)); len(got) != size || !bytes.HasPrefix(got, golden) {
		t.Errorf("%d bytes, trailer % x", len(got), got[8120:8192])
	}
	s = Reopen(t, mem)
	if !bytes.Equal(MustRead(t, s, 1), content) {
		t.Error("read other bytes")
	}
	Must(t, s.Close())
	Truncate(t, mem, size-1)
	if !Reopen(t, mem).Replicas().State(1).Corrupt {
		t.Error("a file that was cut short is in service")
	}
}

// Every size, as the chunkserver and a short-circuit reader see it.
func TestCompactSizesAgainstModel(t *testing.T) {
	s, _, address := ShortCircuitStore(t)
	Must(t, level16Step(s, nil))
	random := rand.New(rand.NewPCG(3, 3))
	for blocks := 1; blocks <= chunkfile.MaxCompactBlocks; blocks++ {
		chunk, most := Chunk(blocks), int(chunkfile.Compact(blocks).TableAt())
		want := append(RandomBytes(random, most), make([]byte, 3*chunkfile.BlockSize)...)
		Must(t, Write(s, chunk, 1, 0, want[:most], true))
		r, local := s.Replicas().Find(proto.ChunkID(blocks)), borrow(t, address, chunk, 1)
		for op := range 20 {
			off := random.IntN(most)
			part := want[off : off+1+random.IntN(most-off)]
			if op%2 == 0 {
				clear(part)
				Must(t, s.Zero(chunk, 1, 0, uint64(off), uint64(len(part)), false))
			} else {
				copy(part, RandomBytes(random, len(part)))
				Must(t, Write(s, chunk, 1, uint64(off), part, false))
			}
			CloseAll(s)
			if got, err := Read(t, s, chunk, 1, 0, len(want)); err != nil || !bytes.Equal(got, want[:most]) {
				t.Fatalf("%d blocks, op %d: read %d bytes, %v", blocks, op, len(got), err)
			}
			expect(t, "written to", local, want)
		}
		Must(t, r.VerifyNow(t.Context()))
		Flip(t, disk.OS, r.Path(), int64(most-1))
		WantKind(t, "a flipped bit", local.Read(make([]byte, 1), int64(most-1)), proto.DataCorrupt)
		Flip(t, disk.OS, r.Path(), int64(most-1))

		want[most] = 'g'
		Must(t, Write(s, chunk, 1, uint64(most), []byte("g"), false))
		WantKind(t, "the replaced file", local.Read(make([]byte, 1), int64(most)), proto.WrongVersion)
		expect(t, "expanded", borrow(t, address, chunk, 1), want)
	}
}
