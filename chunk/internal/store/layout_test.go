package store_test

import (
	"path"
	"testing"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

func TestOnlyNewDisksAtLevel16GetTheGroupedLayout(t *testing.T) {
	const first, count = 0x7<<20 | 0xab<<10 | 0x12, 400
	mem := disk.NewMem()
	s := CompactStore(t, DirOptions(mem, "/old"))
	_, err := s.AddDisk("/added-early")
	Must(t, err)
	Must(t, Write(s, Chunk(1), 1, 0, []byte("early"), true))
	s.Identity().LearnLevel(proto.OldestLevel)
	s.Identity().StoreLevel()
	_, err = s.AddDisk("/added")
	Must(t, err)
	Must(t, s.Close())

	o := DirOptions(mem, "/old", "/added-early", "/added", "/added-at-start")
	o.Together = 1
	s = OpenJoined(t, o)
	for n := range count {
		Must(t, Write(s, Chunk(first+n), 1, 0, []byte("late"), true))
	}
	Must(t, s.Close())

	opened := mem.Calls(disk.OpOpen)
	s = OpenJoined(t, o)
	if n := mem.Calls(disk.OpOpen) - opened; n > count/4 {
		t.Errorf("the start opened %d files in spite of the index", n)
	}
	for i, want := range []string{"12", "12", "ab", "ab"} {
		if vol := s.Volumes()[i]; path.Base(vol.Subdir(first)) != want || vol.Count() == 0 {
			t.Errorf("%s has %d chunks, and the subdirectory %s, want %s", vol.Path(), vol.Count(), vol.Subdir(first), want)
		}
	}
	WantContent(t, s, 1, "early")
	for n := range count {
		WantContent(t, s, first+n, "late")
	}
}
