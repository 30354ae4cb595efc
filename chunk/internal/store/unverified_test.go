package store_test

import (
	"testing"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

func countingStore(t *testing.T, mem *disk.Mem, dirs ...string) *store.Store {
	o := DirOptions(mem, dirs...)
	o.Boot = "the same"
	s := OpenJoined(t, o)
	s.Identity().LearnLevel(proto.FeatureLevel17)
	return s
}

func wantWrites(t *testing.T, s *store.Store, want uint32) {
	t.Helper()
	if _, got, err := s.Replicas().CountWrites(1); err != nil || got != want {
		t.Errorf("%d writes (%v), want %d", got, err, want)
	}
}

func TestHeldBackReplicaServesOnlyWhenConfirmed(t *testing.T) {
	mem := disk.NewMem()
	s := countingStore(t, mem, "/data")
	for range 3 {
		Must(t, Write(s, Chunk(1), 1, 0, []byte("x"), true))
	}
	Must(t, s.Replicas().SyncWritten())

	mem = mem.CrashClone(0)
	for range 2 {
		if s = countingStore(t, mem, "/data"); s.Unverified() == nil {
			t.Fatal("the directory is trusted")
		}
		if s.Replicas().State(1).Unclean {
			t.Fatal("the dirty interval has outlasted a snapshot's sync")
		}
		s.HoldBack([]uint64{1}, true)
		_, err := Read(t, s, Chunk(1), 1, 0, 1)
		WantKind(t, "a read", err, proto.NoReplica)
		WantKind(t, "a new version", s.AdoptUnclean(1, 2), proto.Unavailable)
		WantKind(t, "another count", s.Replicas().ConfirmUnverified(1, 1, 4), proto.WrongVersion)
		Must(t, s.Close())
	}

	s = countingStore(t, mem, "/data")
	s.HoldBack([]uint64{1}, true)
	Must(t, s.Replicas().ConfirmUnverified(1, 1, 3))
	Must(t, Write(s, Chunk(1), 1, 0, make([]byte, 1<<16), false)) // which expands the file
	Must(t, s.Close())
	if s = countingStore(t, mem, "/data"); s.Unverified() != nil {
		t.Error("the directory stays unverified")
	}
	wantWrites(t, s, 4)
	Must(t, s.SetVersion(1, 2, false))
	wantWrites(t, s, 0)
}

func TestUnverifiedDisksAskFromTheOldestPosition(t *testing.T) {
	mem := disk.NewMem()
	s := countingStore(t, mem, "/a", "/b")
	for i, index := range []uint64{90, 40} {
		position := disk.EncodeWords("DFSLPOS1", datadir.ClusterWord(Cluster), 1, index)
		Must(t, s.Volumes()[i].Overwrite(datadir.PositionName, position, true, true))
	}
	if got := countingStore(t, mem.CrashClone(0), "/a", "/b").Unverified(); got.GetSince() != 40 {
		t.Errorf("asks for %v", got)
	}
}
