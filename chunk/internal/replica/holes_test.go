package replica_test

import (
	"bytes"
	"context"
	"os"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/internal/disk"
)

func TestACopyWithoutHolesGetsThemBack(t *testing.T) {
	mem := disk.NewMem()
	s := CompactStore(t, DirOptions(mem, "/data"))
	models := make([]Model, 4)
	write := func(n int, off uint64, data []byte) {
		Must(t, Write(s, Chunk(n+1), 1, off, data, true))
		models[n].Write(off, data)
	}
	Must(t, s.Reserve(1, 1, reserved, true, true))
	write(0, 0, RandomContent(100))
	write(1, 0, RandomContent(100)) // compact
	write(2, 0, RandomContent(50_000))
	write(3, Capacity-chunkfile.BlockSize, RandomContent(chunkfile.BlockSize))
	Must(t, s.Close())
	spaces := func() (list []uint64) {
		for n := range models {
			list = append(list, disk.SpaceOf(mem, ChunkFile(n+1)))
		}
		return list
	}
	want := spaces()
	for n := range models {
		f, err := mem.OpenFile(ChunkFile(n+1), os.O_RDWR, 0)
		Must(t, err)
		_, err = f.WriteAt(ContentOf(t, mem, f.Name()), 0)
		Must(t, err)
		Must(t, f.Close())
	}
	filled := spaces()

	s = Reopen(t, mem)
	defer s.Close()
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if s.Volumes()[0].RestoreHoles(ended); !slices.Equal(spaces(), filled) || slices.Min(filled) < Capacity {
		t.Fatalf("the copy takes %d, and %d after a run that was stopped", filled, spaces())
	}
	if s.Volumes()[0].RestoreHoles(t.Context()); !slices.Equal(spaces(), want) {
		t.Errorf("the files take %d bytes, and their originals %d", spaces(), want)
	}
	for n, m := range models {
		if got, err := Read(t, s, Chunk(n+1), 1, 0, Capacity); err != nil || !bytes.Equal(got, m.Read(0, Capacity)) {
			t.Errorf("chunk %d has changed: %v", n+1, err)
		}
	}
	wantReserved(t, s, mem, 1, 50)
}
