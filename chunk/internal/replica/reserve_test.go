package replica_test

import (
	"bytes"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

var reserved = blockset.Set{{Start: 0, End: 10}, {Start: 100, End: 200}}

func usedBytes(t *testing.T, mem *disk.Mem) uint64 {
	total, free, err := mem.Usage("/")
	Must(t, err)
	return total - free
}

// wantReserved fills the disk, and writes all reserved blocks of chunk 1 and one that is not.
func wantReserved(t *testing.T, s *store.Store, mem *disk.Mem, v proto.Version, other uint64) {
	t.Helper()
	got, err := s.Release(1, nil)
	if Must(t, err); !slices.Equal(got, reserved) {
		t.Fatalf("reserved: %v", got)
	}
	mem.SetCapacity(usedBytes(t, mem))
	for _, r := range reserved {
		Must(t, Write(s, Chunk(1), v, r.Start*chunkfile.BlockSize, RandomContent(int(r.End-r.Start)*chunkfile.BlockSize), false))
	}
	Must(t, s.Sync(Chunk(1), v))
	WantKind(t, "another block", Write(s, Chunk(1), v, other*chunkfile.BlockSize, []byte("x"), false), proto.NoSpace)
}

func TestReservationsLast(t *testing.T) {
	for name, event := range map[string]func(s *store.Store, mem *disk.Mem) (*store.Store, *disk.Mem){
		"zeroing": func(s *store.Store, mem *disk.Mem) (*store.Store, *disk.Mem) {
			Must(t, Write(s, Chunk(1), 1, 0, RandomContent(Capacity), false))
			Must(t, s.Zero(Chunk(1), 1, 0, 0, Capacity, false))
			if !chunkfile.IsZero(MustRead(t, s, 1)) {
				t.Error("data is left")
			}
			return s, mem
		},
		"a restart": func(s *store.Store, mem *disk.Mem) (*store.Store, *disk.Mem) {
			Must(t, s.Close())
			return Reopen(t, mem), mem
		},
		"a kill": func(s *store.Store, mem *disk.Mem) (*store.Store, *disk.Mem) {
			Abandon(s)
			return AcceptUnclean(t, Reopen(t, mem)), mem
		},
		"a power loss": func(s *store.Store, mem *disk.Mem) (*store.Store, *disk.Mem) {
			Must(t, Write(s, Chunk(1), 1, 150*chunkfile.BlockSize, []byte("unsynced"), false))
			mem = mem.CrashClone(1)
			return AcceptUnclean(t, Reopen(t, mem)), mem
		},
	} {
		t.Run(name, func(t *testing.T) {
			mem := disk.NewMem()
			s := CompactStore(t, DirOptions(mem, "/data"))
			Must(t, Write(s, Chunk(1), 1, 0, []byte("compact"), true))
			Must(t, s.Reserve(1, 1, reserved, false, true))
			WantContent(t, s, 1, "compact")
			s, mem = event(s, mem)
			wantReserved(t, s, mem, 1, 250) // recovery may rewrite the holes between data
		})
	}
}

func TestCopiesTakeTheReservation(t *testing.T) {
	source := CompactStore(t, DirOptions(disk.NewMem(), "/data"))
	Must(t, source.Reserve(1, 2, reserved, true, true))
	from := replica.WithReservation(&twin{store: source, id: 1, version: 2}, reserved)
	for _, older := range []bool{false, true} {
		mem := disk.NewMem()
		s := CompactStore(t, DirOptions(mem, "/data"))
		if older {
			Must(t, s.Reserve(1, 1, blockset.Set{{Start: 40, End: 120}}, true, true))
			Must(t, Write(s, Chunk(1), 1, 0, RandomContent(Capacity/2), false))
		}
		Must(t, s.Resync(t.Context(), 1, 2, from))
		wantReserved(t, s, mem, 2, 50)
	}
}

func TestReleaseFreesOnlyZeros(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	Must(t, Write(s, Chunk(1), 1, 5*chunkfile.BlockSize, []byte("kept"), true))
	want, before := MustRead(t, s, 1), usedBytes(t, mem)
	Must(t, s.Reserve(1, 1, reserved, false, true))
	left, err := s.Release(1, blockset.Set{{Start: 0, End: Capacity / chunkfile.BlockSize}})
	if Must(t, err); len(left) > 0 || usedBytes(t, mem) != before || !bytes.Equal(MustRead(t, s, 1), want) {
		t.Errorf("%v is still reserved; %d bytes are used, and %d were", left, usedBytes(t, mem), before)
	}
}

func TestRefusedReservationTakesNothing(t *testing.T) {
	for _, exists := range []bool{false, true} {
		mem := disk.NewMem()
		s := OpenJoined(t, DirOptions(mem, "/data"))
		if exists {
			Must(t, Write(s, Chunk(1), 1, 0, []byte("kept"), true))
		}
		before := usedBytes(t, mem)
		mem.SetCapacity(before + 50*chunkfile.BlockSize) // for the first run
		WantKind(t, "reserve", s.Reserve(1, 1, reserved, true, true), proto.NoSpace)
		if after := usedBytes(t, mem); after != before {
			t.Errorf("%d bytes are used, and %d were", after, before)
		}
		WantKind(t, "beyond the chunk", s.Reserve(1, 1, blockset.Set{{Start: 0, End: Capacity}}, true, true), proto.Range)
	}
}
