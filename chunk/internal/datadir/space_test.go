package datadir_test

import (
	"testing"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

func TestPlacementByFreeSpace(t *testing.T) {
	s := OpenJoined(t, DirOptions(disk.NewMem(), "/a", "/b", "/c"))
	a, b, c := s.Volumes()[0], s.Volumes()[1], s.Volumes()[2]
	a.SetFree(30 << 20)
	b.SetFree(20 << 20)
	c.SetFree(0)
	count := map[*replica.Volume]int{}
	for n := range 50 {
		Must(t, Write(s, Chunk(n), 1, 0, []byte("x"), true))
		count[VolumeOf(s, proto.ChunkID(n))]++
	}
	if count[a] != 30 || count[b] != 20 {
		t.Errorf("placed %d, %d, %d; want 30, 20, 0", count[a], count[b], count[c])
	}
}

func TestPlacementUsesAllDisks(t *testing.T) {
	const chunks = 96
	for name, test := range map[string]struct {
		free  [4]uint64 // GiB
		every int       // only these chunks count
		want  [4]int    // give or take 2
	}{
		"one is emptier":    {[4]uint64{100, 100, 100, 110}, 1, [4]int{23, 23, 23, 26}},
		"one is new":        {[4]uint64{100, 100, 100, 300}, 1, [4]int{16, 16, 16, 48}},
		"every second file": {[4]uint64{100, 100, 100, 100}, 2, [4]int{12, 12, 12, 12}},
	} {
		s := OpenJoined(t, DirOptions(disk.NewMem(), "/a", "/b", "/c", "/d"))
		for i, vol := range s.Volumes() {
			vol.SetFree(test.free[i] << 30)
		}
		count := map[*replica.Volume]int{}
		for n := range chunks {
			Must(t, Write(s, Chunk(n), 1, 0, []byte("x"), true))
			if n%test.every == 0 {
				count[VolumeOf(s, proto.ChunkID(n))]++
			}
		}
		for i, vol := range s.Volumes() {
			if got, want := count[vol], test.want[i]; got < want-2 || got > want+2 {
				t.Errorf("%s: disk %d has %d chunks, want about %d", name, i, got, want)
			}
		}
	}
}

func TestReclaimFinishesDeferredUnlinks(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	Must(t, Write(s, Chunk(1), 1, 0, []byte("x"), true))
	Must(t, s.Delete(1, 1, 1))
	RefreshAll(s)
	before := s.Disks()[0].FreeBytes
	Must(t, s.Reclaim(t.Context()))
	if left, after := TempFiles(t, mem, "/data"), s.Disks()[0].FreeBytes; len(left) > 0 || after <= before {
		t.Errorf("%v are left; free bytes went from %d to %d", left, before, after)
	}
	Must(t, s.Close())
}

func TestDiskIsStillFullAfterARestart(t *testing.T) {
	mem := disk.NewMem()
	mem.SetCapacity(2 << 20)
	s := OpenJoined(t, DirOptions(mem, "/data"))
	var err error
	for n := range 2 { // both are placed while there is space
		Must(t, Write(s, Chunk(n), 1, 0, []byte("x"), true))
	}
	for i := 0; err == nil; i++ {
		err = Write(s, Chunk(i%2), 1, uint64(i/2)<<18, RandomContent(1<<18), false)
	}
	WantKind(t, "the last write", err, proto.NoSpace)
	Must(t, s.Close())
	mem.SetCapacity(2<<20 + 64<<10) // enough for the superblock
	vol := Reopen(t, mem).Volumes()[0]
	if fault := vol.Status().Fault; fault != proto.DiskFull {
		t.Errorf("the fault is %q", fault)
	}
	mem.SetCapacity(8 << 20)
	if vol.Refresh(); vol.Status().Fault != "" {
		t.Errorf("with space, the fault is %q", vol.Status().Fault)
	}
}
