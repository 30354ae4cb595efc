package store_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

// withAddedDisk returns a store that wrote its chunks to /a, and was then given an empty /b.
func withAddedDisk(t *testing.T, disks TwoDisks, chunks int, content []byte) *store.Store {
	t.Helper()
	s := CompactStore(t, DirOptions(disks, "/a"))
	for n := 1; n <= chunks; n++ {
		Must(t, Write(s, Chunk(n), 1, 0, content, true))
	}
	Must(t, s.Close())
	return OpenJoined(t, DirOptions(disks, "/a", "/b"))
}

func fillUp(t *testing.T, mem *disk.Mem) {
	t.Helper()
	total, free, err := mem.Usage("/")
	Must(t, err)
	mem.SetCapacity(total - free)
}

func moveToOtherDisk(t *testing.T, s *store.Store) (bool, error) {
	from, to := s.Volumes()[0], s.Volumes()[1]
	if VolumeOf(s, 1) == to {
		from, to = to, from
	}
	return s.Replicas().Move(t.Context(), 1, from, to)
}

func TestWriteMovesItsReplicaOffAFullDisk(t *testing.T) {
	for _, length := range []int{100, 600_000} { // compact, and of several pieces
		t.Run(fmt.Sprint(length), func(t *testing.T) {
			disks, m := NewTwoDisks(8<<20, 8<<20), Model(RandomContent(length))
			s := withAddedDisk(t, disks, 1, m)
			defer Abandon(s)
			m.Write(0, []byte("unsynced"))
			Must(t, Write(s, Chunk(1), 1, 0, []byte("unsynced"), false))
			fillUp(t, disks.A)
			more := RandomContent(100_000)
			Must(t, Write(s, Chunk(1), 1, uint64(length), more, false))
			m.Write(uint64(length), more)
			CheckReplica(t, s, Chunk(1), m)
			if VolumeOf(s, 1).Path() != "/b" {
				t.Error("the replica has not moved")
			}
			fillUp(t, disks.B)
			WantKind(t, "write with both disks full", Write(s, Chunk(1), 1, uint64(len(m)), more, false), proto.NoSpace)
		})
	}
}

// A power loss at any step of a move and of the next write keeps what was synced.
func TestMoveSurvivesPowerLoss(t *testing.T) {
	testsize.Long(t)
	testsize.Exhaustive(t)
	disks, old := NewTwoDisks(8<<20, 8<<20), RandomContent(20_000)
	s := withAddedDisk(t, disks, 1, old)
	defer Abandon(s)
	fillUp(t, disks.A)
	var crashes []TwoDisks
	crash := func(disk.Op, string) error {
		for range 8 {
			seed := uint64(len(crashes))
			crashes = append(crashes, TwoDisks{A: disks.A.CrashClone(seed), B: disks.B.CrashClone(seed + 1000)})
		}
		return nil
	}
	disks.A.SetHook(crash)
	disks.B.SetHook(crash)
	whole := append(bytes.Clone(old), RandomContent(30_000)...)
	Must(t, Write(s, Chunk(1), 1, uint64(len(old)), whole[len(old):], false))
	Must(t, s.Sync(Chunk(1), 1))
	unsynced := len(crashes)
	_ = crash("", "")
	for i, after := range crashes {
		after.A.SetCapacity(0)
		want := old
		if i >= unsynced {
			want = whole
		}
		s := AcceptUnclean(t, OpenJoined(t, DirOptions(after, "/a", "/b")))
		if got := MustRead(t, s, 1); !bytes.HasPrefix(got, want) {
			t.Fatalf("crash %d leaves %d bytes, without the %d that were synced", i, len(got), len(want))
		}
		Abandon(s)
	}
}

// Whichever call of a move fails, no later start prefers a file that lacks a synced write.
func TestFailedMoveLeavesNoStaleTwin(t *testing.T) {
	testsize.Long(t)
	testsize.Exhaustive(t)
	for _, op := range []disk.Op{disk.OpWrite, disk.OpSync, disk.OpRename, disk.OpSyncDir, disk.OpRemove, disk.OpTruncate} {
		for _, onTarget := range []bool{false, true} {
			t.Run(fmt.Sprint(op, " on the target: ", onTarget), func(t *testing.T) {
				disks, m := NewTwoDisks(8<<20, 8<<20), Model(RandomContent(20_000))
				s := withAddedDisk(t, disks, 1, m)
				faulty := disks.A
				if onTarget {
					faulty = disks.B
				}
				cure := faulty.Inject(disk.Fault{Op: op})
				_, _ = moveToOtherDisk(t, s) // either outcome will do
				cure()
				CheckReplica(t, s, Chunk(1), m)
				v := proto.Version(1)
				err := Write(s, Chunk(1), v, 0, []byte("new"), false)
				if proto.KindOf(err) == proto.WrongVersion {
					v++
					Must(t, s.SetVersion(1, v, false))
					err = Write(s, Chunk(1), v, 0, []byte("new"), false)
				}
				Must(t, err)
				Must(t, s.Sync(Chunk(1), v))
				Abandon(s)
				for seed := range uint64(8) {
					after := TwoDisks{A: disks.A.CrashClone(seed), B: disks.B.CrashClone(seed)}
					s := AcceptUnclean(t, OpenJoined(t, DirOptions(after, "/a", "/b")))
					if got := MustRead(t, s, v); !bytes.HasPrefix(got, []byte("new")) {
						t.Errorf("after a power loss it begins with %.3q", got)
					}
					Abandon(s)
				}
			})
		}
	}
}

func TestRequestsDoNotNoticeMoves(t *testing.T) {
	s := withAddedDisk(t, NewTwoDisks(8<<20, 8<<20), 1, make([]byte, 20_000))
	defer Abandon(s)
	var group sync.WaitGroup
	done := make(chan struct{})
	group.Go(func() {
		for i := 0; ; i++ {
			select {
			case <-done:
				return
			default:
			}
			want := fmt.Appendf(nil, "%08d", i/8)
			var err error
			if i%8 == 0 {
				err = Write(s, Chunk(1), 1, 0, want, false)
			}
			got, readErr := Read(t, s, Chunk(1), 1, 0, len(want))
			if err != nil || readErr != nil || !bytes.Equal(got, want) || s.Sync(Chunk(1), 1) != nil || s.Replicas().State(1) == nil {
				t.Errorf("round %d: %v, %v, %q", i, err, readErr, got)
				return
			}
		}
	})
	for moves := 0; moves < 20 && !t.Failed(); {
		Must(t, s.Replicas().SyncIdle(0, 1))
		moved, err := moveToOtherDisk(t, s)
		if err != nil {
			t.Error(err)
		}
		if moved {
			moves++
		}
	}
	close(done)
	group.Wait()
}

// A reader that still has the old file must not take it for current.
func TestMoveEndsShortCircuitReads(t *testing.T) {
	dir := t.TempDir()
	s := OpenJoined(t, DirOptions(disk.OS, filepath.Join(dir, "a"), filepath.Join(dir, "b")))
	Must(t, Write(s, Chunk(1), 1, 0, RandomContent(20_000), true))
	Must(t, s.Replicas().SyncIdle(0, 1))
	file, err := os.Open(s.Replicas().Find(1).Locate().Path)
	Must(t, err)
	defer file.Close()
	if moved, err := moveToOtherDisk(t, s); !moved {
		t.Fatal("it has not moved:", err)
	}
	if n, _ := file.ReadAt(make([]byte, 1), 0); n > 0 {
		t.Error("the old file can still be read")
	}
	Must(t, s.Close())
}

func TestBalanceDisksWeighsThemBySize(t *testing.T) {
	disks, content := NewTwoDisks(8<<20, 24<<20), RandomContent(100_000)
	s := withAddedDisk(t, disks, 60, content)
	defer Abandon(s)
	WantKind(t, "balance", s.BalanceDisks(t.Context(), 0), proto.Busy)
	Must(t, s.BalanceDisks(t.Context(), 0))
	if left := len(s.Volumes()[0].List(0)); left < 14 || left > 17 {
		t.Errorf("a quarter of the space has %d of 60 replicas", left)
	}
	for n := 1; n <= 60; n++ {
		CheckReplica(t, s, Chunk(n), content)
	}
}
