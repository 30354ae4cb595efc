package restore_test

import (
	"testing"

	"github.com/google/uuid"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/chunk/internal/restore"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/clonetag"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestMain(m *testing.M) { RunTests(m) }

var tag = clonetag.Tag{Inode: 5, Index: 1, Serial: 7}

const adopted = 9

// reconcile answers as a master whose log has only the tag, at the chunk adopted.
func reconcile(t *testing.T, s *store.Store) {
	t.Helper()
	step := &pb.Reconciliation{Step: pb.Reconciliation_QUARANTINE, Mark: &pb.RestoreMark{Epoch: 1 << 60}}
	_, err := restore.New(s, func(uuid.UUID) {}).Step(t.Context(), step, func(page *pb.Inventory) (*pb.Reconciliation, error) {
		answer := &pb.Reconciliation{Step: step.Step}
		for _, r := range page.Replicas {
			if clonetag.FromWire(r.Tag) != tag {
				answer.Quarantine = append(answer.Quarantine, r.Chunk)
			} else if r.Chunk != adopted {
				answer.RenameClones = append(answer.RenameClones, &pb.CloneRenaming{From: r.Chunk, To: adopted})
			}
		}
		return answer, nil
	})
	Must(t, err)
}

func wantTag(t *testing.T, s *store.Store, id proto.ChunkID) {
	t.Helper()
	if got, err := s.Replicas().Find(id).Tag(); got != tag {
		t.Fatalf("chunk %v has the tag %v (%v)", id, got, err)
	}
}

func TestRenamingACloneSurvivesPowerLoss(t *testing.T) {
	testsize.Exhaustive(t)
	mem, content := disk.NewMem(), Model(RandomContent(100))
	s := CompactStore(t, DirOptions(mem, "/data"))
	defer Abandon(s)
	Must(t, Write(s, Chunk(1), 1, 0, content, true))
	Must(t, s.Copy(replica.WithTag(t.Context(), tag), 2, 1, SourceOf(s, 1)))
	var crashes []*disk.Mem
	crash := func(op disk.Op, _ string) error {
		for i := 0; i < 4 && op != disk.OpSyncDir; i++ {
			crashes = append(crashes, mem.CrashClone(uint64(len(crashes))))
		}
		return nil
	}
	mem.SetHook(crash)
	reconcile(t, s)
	mem.SetHook(nil)
	_ = crash("", "")
	for _, after := range crashes {
		s := Reopen(t, after)
		reconcile(t, s)
		CheckReplica(t, s, Chunk(adopted), content)
		if wantTag(t, s, adopted); s.Replicas().Count() != 1 {
			t.Fatalf("%d replicas are in service", s.Replicas().Count())
		}
		Abandon(s)
	}
}

func TestRenamedCloneStaysUnclean(t *testing.T) {
	s := OpenJoined(t, DirOptions(disk.NewMem(), "/data"))
	defer Abandon(s)
	Must(t, Write(s, Chunk(1), 1, 0, []byte("data"), true))
	Must(t, s.Replicas().SetTag(1, 1, tag))
	Must(t, s.AdoptUnclean(1, 2))
	reconcile(t, s)
	if state := s.Replicas().State(adopted); !state.GetUnclean() || state.Version != 2 {
		t.Errorf("the renamed replica is %v", state)
	}
}

func TestTagFollowsItsReplica(t *testing.T) {
	disks, content := NewTwoDisks(8<<20, 8<<20), Model(RandomContent(100))
	disks.A.AllowReflinks()
	s := CompactStore(t, DirOptions(disks, "/a"))
	Must(t, Write(s, Chunk(1), 1, 0, content, true))
	Must(t, s.Replicas().SetTag(1, 1, tag))
	Must(t, Write(s, Chunk(2), 1, 0, RandomContent(10_000), true))
	if !s.Replicas().Reflink(replica.WithTag(t.Context(), tag), 3, 1, 2, 1) {
		t.Fatal("no reflink was made")
	}
	Must(t, s.Close())
	s = OpenJoined(t, DirOptions(disks, "/a", "/b"))
	defer Abandon(s)
	if moved, err := s.Replicas().Move(t.Context(), 1, s.Volumes()[0], s.Volumes()[1]); !moved {
		t.Fatalf("it has not moved: %v", err)
	}
	wantTag(t, s, 1)
	CheckReplica(t, s, Chunk(1), content)

	total, free, err := disks.A.Usage("/")
	Must(t, err)
	disks.A.SetCapacity(total - free)
	Must(t, Write(s, Chunk(3), 1, 10_000, RandomContent(100_000), false))
	if wantTag(t, s, 3); VolumeOf(s, 3).Path() != "/b" {
		t.Error("the write has not moved its replica off the full disk")
	}
}
