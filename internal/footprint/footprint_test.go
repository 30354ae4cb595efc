package footprint

import (
	"math"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/proto"
)

func TestCoarsenClosesTheNarrowestGaps(t *testing.T) {
	s := SetOf([]proto.InodeID{20, 3, 1<<32 | 4, 3, 6, 8, 100})
	for limit, want := range map[int]Set{
		5: {{3, 4}, {6, 6}, {8, 8}, {20, 20}, {100, 100}},
		4: {{3, 6}, {8, 8}, {20, 20}, {100, 100}},
		2: {{3, 20}, {100, 100}},
		1: {{3, 100}},
	} {
		if got := s.coarsen(limit); !slices.Equal(got, want) {
			t.Errorf("%d ranges: %v, want %v", limit, got, want)
		}
	}
}

func TestWidenSparesTheRoot(t *testing.T) {
	if got := (Set{{5, 5}, {9, 9}}).Widen(100, math.MaxUint32); !slices.Equal(got, Set{{2, math.MaxUint32}}) {
		t.Errorf("without the root: %v", got)
	}
	if got := (Set{{1, 1}, {9, 9}}).Widen(2, 1); !slices.Equal(got, Set{{1, 2}, {7, 10}}) {
		t.Errorf("with the root: %v", got)
	}
}

// No operation loses an inode, and a union adds none.
func FuzzFootprint(f *testing.F) {
	f.Add([]byte{1, 2, 9, 255, 40}, []byte{3, 0, 254, 41, 80}, uint8(1), uint32(3))
	f.Fuzz(func(t *testing.T, first, second []byte, limit uint8, width uint32) {
		inode := func(b byte) proto.InodeID { return proto.InodeID(uint32(int8(b))) } // at both ends of the slots
		of := func(bytes []byte) Footprint {
			var inodes []proto.InodeID
			for _, b := range bytes {
				inodes = append(inodes, inode(b))
			}
			return Footprint{Written: SetOf(inodes)}
		}
		sum := of(first).Union(of(second))
		coarse, wide := sum.Coarsen(int(limit)+1), Footprint{Written: sum[Written].Widen(width/2, width)}
		if !sum[Written].Valid() || !coarse[Written].Valid() || !wide[Written].Valid() || coarse.Ranges() > int(limit)+1 {
			t.Fatalf("union %v, coarse %v, wide %v", sum, coarse, wide)
		}
		for i := range 256 {
			ino, held := inode(byte(i)), slices.Contains(first, byte(i)) || slices.Contains(second, byte(i))
			if sum.Covers(Written, ino) != held || sum.Covers(Cached, ino) != held || sum.Covers(Locked, ino) ||
				held && !(coarse.Covers(Written, ino) && wide.Covers(Written, ino)) {
				t.Fatalf("inode %v: union %v, coarse %v, wide %v", ino, sum, coarse, wide)
			}
		}
	})
}
