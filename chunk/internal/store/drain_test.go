package store_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// drainFor lets a store drain for some fake time.
func drainFor(t *testing.T, s *store.Store, d time.Duration, rate uint64) {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	s.Drain(ctx, rate)
}

func TestDrainSurvivesARestartAndCanBeCancelled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disks, content := NewTwoDisks(16<<20, 8<<20), RandomContent(100_000)
		s := withAddedDisk(t, disks, 10, content)
		WantKind(t, "an unknown disk", s.DecommissionDisk(t.Context(), "/c", true), proto.NotFound)
		Must(t, s.DecommissionDisk(t.Context(), "/a", true))
		drainFor(t, s, 2500*time.Millisecond, 100_000)
		if st := s.Disks()[0]; st.Replicas != 7 || st.Fault != proto.DiskDecommissioned || st.Sick || st.FreeBytes != 0 {
			t.Errorf("after three seconds' worth: %v", st)
		}
		Abandon(s)
		disks = TwoDisks{A: disks.A.CrashClone(1), B: disks.B.CrashClone(2)}
		s = AcceptUnclean(t, OpenJoined(t, DirOptions(disks, "/a", "/b")))
		Must(t, Write(s, Chunk(11), 1, 0, content, true))
		drainFor(t, s, time.Second/2, 100_000)
		if st := s.Disks()[0]; st.Replicas != 6 || !st.Decommissioned {
			t.Errorf("after a restart and a new chunk: %v", st)
		}
		Must(t, s.DecommissionDisk(t.Context(), "/a", false))
		drainFor(t, s, time.Minute, 0)
		for n := 1; n <= 11; n++ {
			CheckReplica(t, s, Chunk(n), content)
		}
		Abandon(s)
		s = OpenJoined(t, DirOptions(TwoDisks{A: disks.A.CrashClone(3), B: disks.B.CrashClone(4)}, "/a", "/b"))
		defer Abandon(s)
		if st := s.Disks()[0]; st.Replicas != 6 || st.Decommissioned || st.Fault != "" {
			t.Errorf("after it was cancelled: %v", st)
		}
	})
}

// The replica is in a dirty interval, which keeps a rebalance from moving it.
func TestDrainOfABusyReplicaSurvivesPowerLoss(t *testing.T) {
	testsize.Exhaustive(t)
	synctest.Test(t, func(t *testing.T) {
		disks, old := NewTwoDisks(8<<20, 8<<20), RandomContent(20_000)
		s := withAddedDisk(t, disks, 2, old)
		defer Abandon(s)
		whole := append(bytes.Clone(old), "not synced"...)
		Must(t, Write(s, Chunk(1), 1, uint64(len(old)), whole[len(old):], false))
		var crashes []TwoDisks
		crash := func(op disk.Op, _ string) error {
			if op == disk.OpSync || op == disk.OpRename || op == disk.OpSyncDir || op == disk.OpRemove || op == disk.OpTruncate {
				seed := uint64(len(crashes))
				crashes = append(crashes, TwoDisks{A: disks.A.CrashClone(seed), B: disks.B.CrashClone(seed + 1000)})
			}
			return nil
		}
		disks.A.SetHook(crash)
		disks.B.SetHook(crash)
		Must(t, s.DecommissionDisk(t.Context(), "/a", true))
		drainFor(t, s, time.Second/2, 0)
		if CheckReplica(t, s, Chunk(1), whole); s.Disks()[0].Replicas != 0 {
			t.Errorf("not drained: %v", s.Disks()[0])
		}
		for i, after := range crashes {
			s := AcceptUnclean(t, OpenJoined(t, DirOptions(after, "/a", "/b")))
			if got := MustRead(t, s, 1); !bytes.HasPrefix(got, old) {
				t.Errorf("crash %d leaves %d bytes, without those that were synced", i, len(got))
			}
			CheckReplica(t, s, Chunk(2), old)
			Abandon(s)
		}
	})
}

func TestDrainLeavesToTheMasterWhatDoesNotFit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disks := NewTwoDisks(16<<20, 4<<20)
		s := withAddedDisk(t, disks, 10, RandomContent(500_000))
		defer Abandon(s)
		Must(t, s.DecommissionDisk(t.Context(), "/a", true))
		drainFor(t, s, time.Minute, 0)
		left, err := s.ListDisk("/a", 0)
		Must(t, err)
		if a, b := s.Disks()[0], s.Disks()[1]; !a.Sick || len(left) == 0 || b.Replicas == 0 || b.FreeBytes < b.TotalBytes/10 {
			t.Fatalf("%v and %v", a, b)
		}
		if !s.Replicas().State(proto.ChunkID(left[0])).Slow {
			t.Error("the master is not asked to move a replica")
		}
		disks.B.SetCapacity(16 << 20)
		RefreshAll(s)
		if drainFor(t, s, time.Second/2, 100_000); s.Disks()[0].Replicas == 0 || s.Disks()[0].Sick {
			t.Errorf("while the rest is moving to the other disk: %v", s.Disks()[0])
		}
		if drainFor(t, s, time.Minute, 0); s.Disks()[0].Replicas != 0 || s.Disks()[0].Sick {
			t.Errorf("with more space: %v", s.Disks()[0])
		}
	})
}

// The disk may be unmounted as soon as it is reported as empty.
func TestCopyInFlightDoesNotLandOnADrainedDisk(t *testing.T) {
	s, source := OpenJoined(t, DirOptions(disk.NewMem(), "/a")), OpenJoined(t, DirOptions(disk.NewMem(), "/a"))
	defer Abandon(s)
	Must(t, Write(source, Chunk(1), 1, 0, []byte("content"), true))
	err := s.Copy(t.Context(), 1, 1, func(ctx context.Context, off uint64, dst []byte, sums []uint32) (int, error) {
		if err := s.DecommissionDisk(ctx, "/a", true); err != nil {
			return 0, err
		}
		return SourceOf(source, 1)(ctx, off, dst, sums)
	})
	if WantKind(t, "copy", err, proto.NoSpace); s.Disks()[0].Replicas != 0 {
		t.Errorf("%v", s.Disks()[0])
	}
}

func TestDrainKeepsSharedBlocksShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const blocks = 64
		disks, m := NewTwoDisks(8<<20, 8<<20), Model(RandomContent(blocks*chunkfile.BlockSize))
		disks.A.AllowReflinks()
		disks.B.AllowReflinks()
		s := OpenJoined(t, DirOptions(disks, "/a"))
		defer Abandon(s)
		Must(t, Write(s, Chunk(1), 1, 0, m, true))
		if !s.Replicas().Reflink(t.Context(), 2, 1, 1, 1) {
			t.Fatal("no reflink")
		}
		m.Write(0, []byte("changed"))
		Must(t, Write(s, Chunk(2), 1, 0, []byte("changed"), false))
		Must(t, s.Replicas().SyncIdle(0, 1))
		_, err := s.AddDisk("/b")
		Must(t, err)
		Must(t, s.DecommissionDisk(t.Context(), "/a", true))
		drainFor(t, s, time.Minute, 0)
		CheckReplica(t, s, Chunk(2), m)
		file, err := disks.B.OpenFile(s.Replicas().Find(2).Locate().Path, os.O_RDONLY, 0)
		Must(t, err)
		defer file.Close()
		if shared, err := disk.SharedBytes(file, Capacity); err != nil || shared != (blocks-1)*chunkfile.BlockSize {
			t.Errorf("%d bytes are shared: %v", shared, err)
		}
	})
}

func TestAddedDiskTakesOverAndTheOldOneIsLetGo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disks := NewTwoDisks(8<<20, 8<<20)
		s := CompactStore(t, DirOptions(disks, "/a"))
		s.SetRestoreMark(&pb.RestoreMark{Epoch: 7, Generation: 3})
		s.Identity().LearnLevel(proto.OldestLevel)
		s.Identity().StoreLevel()
		Must(t, Write(s, Chunk(1), 1, 0, []byte("content"), true))
		s.Identity().Advance()
		a := s.Volumes()[0]
		b, err := s.AddDisk("/b/")
		Must(t, err)
		if b.SavedIncarnation() != a.SavedIncarnation() || b.CompactLimit() != a.CompactLimit() || b.RestoreMark() != a.RestoreMark() {
			t.Errorf("%+v beside %+v", b.Superblock(), a.Superblock())
		}
		WantKind(t, "removing a disk in use", s.RemoveDisk(a, t.FailNow), proto.Busy)
		Must(t, s.DecommissionDisk(t.Context(), "/a", true))
		WantKind(t, "removing it too early", s.RemoveDisk(a, t.FailNow), proto.Busy)
		drainFor(t, s, time.Minute, 0)
		Must(t, s.RemoveDisk(a, func() {}))
		Must(t, Write(s, Chunk(2), 1, 0, []byte("later"), true))
		s.Identity().Advance()
		if a, err = s.AddDisk("/a"); err != nil || !a.IsDecommissioned() {
			t.Fatalf("adding it again: %v", err)
		}
		Must(t, s.Close())
		for _, dirs := range [][]string{{"/a", "/b"}, {"/b"}} {
			s = OpenJoined(t, DirOptions(disks, dirs...))
			WantContent(t, s, 1, "content")
			WantContent(t, s, 2, "later")
			Must(t, s.Close())
		}
	})
}

func TestAddDiskRefusesWhatDoesNotBelong(t *testing.T) {
	mem := disk.NewMem()
	s, _ := Spread(t, mem)
	Must(t, s.Close())
	Must(t, OpenJoinedAs(t, DirOptions(mem, "/other"), 2, 1).Close())
	Must(t, mem.MkdirAll("/home", 0o755))
	PutFile(t, mem, "/home/notes", "text")
	s = OpenJoined(t, DirOptions(mem, "/a"))
	defer Abandon(s)
	before := s.Replicas().Count()
	for dir, kind := range map[string]proto.Kind{"/a": proto.InUse, "/other": proto.InUse, "/home": proto.Invalid} {
		for range 2 { // a refusal unlocks it
			_, err := s.AddDisk(dir)
			WantKind(t, dir, err, kind)
		}
	}
	if len(s.Volumes()) != 1 || s.Replicas().Count() != before {
		t.Errorf("%d volumes with %d replicas", len(s.Volumes()), s.Replicas().Count())
	}
}

func TestFailingNewDiskHarmsNothingElse(t *testing.T) {
	for _, op := range []disk.Op{disk.OpWrite, disk.OpSync, disk.OpRename, disk.OpSyncDir} {
		t.Run(fmt.Sprint(op), func(t *testing.T) {
			disks := NewTwoDisks(8<<20, 8<<20)
			s := OpenJoined(t, DirOptions(disks, "/a"))
			defer Abandon(s)
			disks.B.Inject(disk.Fault{Op: op, Err: syscall.EIO})
			if _, err := s.AddDisk("/b"); err == nil || len(s.Volumes()) != 1 {
				t.Errorf("%d volumes: %v", len(s.Volumes()), err)
			}
			Must(t, s.Identity().AcceptEpoch(2))
			Must(t, Write(s, Chunk(1), 1, 0, []byte("content"), true))
			WantHealthy(t, s)
		})
	}
}

func TestADrainedDiskJoinsAnotherServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		old, _ := Spread(t, mem)
		Must(t, old.DecommissionDisk(t.Context(), "/b", true))
		Must(t, old.Close())
		other := OpenJoinedAs(t, DirOptions(mem, "/c"), 2, 1)
		refused := func(want string) {
			t.Helper()
			if _, err := other.AddDisk("/b"); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
		if datadir.Reuse(mem, "/b") == nil {
			t.Fatal("a disk with replicas was made new")
		}
		refused("run a separate chunkserver")

		old = OpenJoined(t, DirOptions(mem, "/a", "/b"))
		drainFor(t, old, time.Minute, 0)
		WantKind(t, "a disk in use", datadir.Reuse(mem, "/b"), proto.InUse)
		Must(t, old.Close())
		refused("distrifs-chunkd --format --dir /b")

		Must(t, datadir.Reuse(mem, "/b"))
		_, err := other.AddDisk("/b")
		Must(t, err)
		Must(t, other.Close())
		other = OpenJoinedAs(t, DirOptions(mem, "/b"), 2, 1)
		defer Abandon(other)
		Must(t, Write(other, Chunk(99), 1, 0, []byte("content"), true))
		WantHealthy(t, other)
	})
}
