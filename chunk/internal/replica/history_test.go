package replica_test

import (
	"testing"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/internal/clonetag"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

func wantHistory(t *testing.T, s *store.Store, when string, want changes.History) {
	t.Helper()
	if got, err := s.Replicas().Find(1).History(); err != nil || got != want {
		t.Errorf("%s: %+v, %v; want %+v", when, got, err, want)
	}
}

func TestHistoryIsAsDurableAsTheWrites(t *testing.T) {
	mem := disk.NewMem()
	s := CompactStore(t, DirOptions(mem, "/data"))
	write := func(stamp, off uint64, n int) {
		s.Identity().Clock().Advance(stamp, false)
		Must(t, Write(s, Chunk(1), 1, off, RandomContent(n), true))
		Must(t, s.Sync(Chunk(1), 1))
	}
	write(10, 0, 100)
	write(11, 50, 10)
	want := changes.History{Extended: 10, Overwritten: 11, Earlier: 10, From: 50}
	WantCompact(t, mem, 1, true)
	wantHistory(t, Reopen(t, mem.CrashClone(1)), "compact", want)

	write(12, 100, 100_000)
	want.Extended = 12
	wantHistory(t, Reopen(t, mem.CrashClone(2)), "expanded", want)

	tag := clonetag.Tag{Inode: 2, Serial: 3}
	Must(t, s.Replicas().SetTag(1, 1, tag))
	CloseAll(s)
	s.Identity().Clock().Advance(13, false)
	Must(t, s.Trim(1, 1, chunkfile.BlockSize))
	s = Reopen(t, mem.CrashClone(3))
	wantHistory(t, s, "trimmed", changes.History{Extended: 12, Overwritten: 13, Earlier: 11, From: chunkfile.BlockSize})
	if got, err := s.Replicas().Find(1).Tag(); got != tag {
		t.Errorf("the tag is %v, %v", got, err)
	}
}

func TestMoveKeepsTheHistory(t *testing.T) {
	s := OpenJoined(t, DirOptions(disk.NewMem(), "/a", "/b"))
	s.Identity().Clock().Advance(10, false)
	Must(t, Write(s, Chunk(1), 1, 0, RandomContent(10_000), true))
	Must(t, s.Trim(1, 1, proto.MinChunkSize)) // which ends the dirty interval
	s.Identity().Clock().Advance(20, false)
	from, to := s.Volumes()[0], s.Volumes()[1]
	if VolumeOf(s, 1) != from {
		from, to = to, from
	}
	if moved, err := s.Replicas().Move(t.Context(), 1, from, to); !moved {
		t.Fatal("not moved:", err)
	}
	wantHistory(t, s, "moved", changes.History{Extended: 10, Earlier: 10})
}
