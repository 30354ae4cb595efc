package store_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

func TestBareMountPointAmongSeveralDisks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disks := NewTwoDisks(1<<30, 1<<30)
		open := func(dirs ...string) *store.Store {
			t.Helper()
			o := DirOptions(disks, dirs...)
			o.AllowMissing = true
			return OpenJoined(t, o)
		}
		Must(t, open("/a", "/b").Close())
		const golden = "4446535349424c3114d49cb40764d6072dd99cb40767d60756dd4f81"
		if got := fmt.Sprintf("%x", ContentOf(t, disks, "/a/siblings")); got != golden {
			t.Errorf("the list of directories is %s, want %s", got, golden)
		}

		mounted, bare := disks.B, NewTwoDisks(1<<30, 1<<30).B
		disks.B = bare
		for range 2 { // the first start must not forget the absent disk
			s := open("/a", "/b", "/new")
			if d := s.Disks(); d[0].Failed || !strings.Contains(d[1].Fault, "mount its disk") || d[2].Failed {
				t.Errorf("disks: %v", d)
			}
			Must(t, s.Close())
		}
		if entries, err := bare.ReadDir("/b"); len(entries) > 0 || err != nil {
			t.Errorf("the mount point has %d entries: %v", len(entries), err)
		}

		disks.B = mounted
		s := open("/a", "/b", "/new")
		WantHealthy(t, s)
		Must(t, s.Close())

		Must(t, open("/a", "/new").Close()) // an operator has removed the disk, and puts in another
		disks.B = disk.NewMem()
		WantHealthy(t, open("/a", "/b", "/new"))
	})
}

// The server on the other host has been started more often than the registered one. Its starts must
// not make the disks look like an old copy when they are together again.
func TestUndoneStartsLeaveNoTrace(t *testing.T) {
	mem := disk.NewMem()
	s, inB := Spread(t, mem)
	Must(t, s.Close())
	open := func(dirs ...string) *store.Store { return OpenJoined(t, DirOptions(mem, dirs...)) }
	s = open("/a")
	registered := s.Identity().Incarnation()
	s.Identity().ClearStarts()
	Must(t, s.Close())
	for range 3 {
		s = open("/b")
		Must(t, s.Identity().UndoStart())
		Must(t, s.Close())
	}
	s = open("/a", "/b")
	if starts := s.Identity().UnregisteredStarts(); len(starts) != 1 || !proto.Incarnation(starts[0]).Continues(proto.Incarnation(registered)) {
		t.Errorf("the starts %v do not follow %d", starts, registered)
	}
	for _, r := range s.Replicas().BucketStates(0, 1) {
		if r.Copied != slices.Contains(inB, proto.ChunkID(r.Chunk)) {
			t.Errorf("only the disk that missed a start is in doubt, but: %v", r)
		}
	}
}
