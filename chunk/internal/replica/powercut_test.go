package replica_test

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/internal/clonetag"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// newestStore opens a store at the highest feature level, in the boot "first".
func newestStore(t *testing.T, fsys disk.FS, dirs ...string) *store.Store {
	return bootStore(t, fsys, "first", dirs...)
}

func bootStore(t *testing.T, fsys disk.FS, boot string, dirs ...string) *store.Store {
	t.Helper()
	o := DirOptions(fsys, dirs...)
	o.Boot = boot
	s := OpenJoined(t, o)
	s.Identity().LearnLevel(proto.SupportedLevels().Max)
	s.Identity().StoreLevel()
	return s
}

func rebooted(t *testing.T, cut disk.Cut) *store.Store {
	return bootStore(t, cut.Disks[0], "second", "/data")
}

// storeSynced gives a chunk a replica at rest.
func storeSynced(t *testing.T, s *store.Store, n int, v proto.Version, content []byte) {
	t.Helper()
	Must(t, Write(s, Chunk(n), v, 0, content, true))
	Must(t, s.Replicas().SyncIdle(0, 1))
}

// wantVouchedFor checks a replica that may be the only one left. It must hold content if it has
// version v, and must have that version if required. It reports whether it has.
func wantVouchedFor(t *testing.T, s *store.Store, n int, v proto.Version, content []byte, required bool) bool {
	t.Helper()
	state := s.Replicas().State(proto.ChunkID(n))
	if state.GetVersion() != uint64(v) || state.GetCopied() {
		if required {
			t.Fatalf("the replica is %v, but version %d was confirmed", state, v)
		}
		return false
	}
	got, err := Read(t, AcceptUnclean(t, s), Chunk(n), v, 0, len(content)+1)
	if err != nil || !bytes.Equal(got, content) {
		t.Fatalf("the replica is %v, but lacks the data of that version: read %d bytes of %d, error %v", state, len(got), len(content), err)
	}
	return true
}

func TestPowerCutsDuringResync(t *testing.T) { // G1
	old := RandomContent(9000)
	grown := slices.Concat(old, RandomContent(5000))
	for _, c := range []struct {
		name        string
		old, synced []byte
		v           proto.Version
		agreement   pb.Agreement
		copied      bool
	}{
		{"missed appends", old, grown, 3, pb.Agreement_AGREEMENT_VERIFIED, false},
		{"missed overwrites", grown, RandomContent(len(grown)), 3, pb.Agreement_AGREEMENT_VERIFIED, false},
		{"missed a truncation", grown, old[:5000], 3, pb.Agreement_AGREEMENT_VERIFIED, false},
		{"outgrows its compact file", old[:100], old, 3, pb.Agreement_AGREEMENT_VERIFIED, false},
		{"overruled", old, RandomContent(len(old) + 1), 2, pb.Agreement_AGREEMENT_OVERRULED, false},
		{"old copy of the same version", old, grown, 1, pb.Agreement_AGREEMENT_VERIFIED, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			mem := disk.NewMem()
			s, source := newestStore(t, mem, "/data"), newestStore(t, disk.NewMem(), "/data")
			storeSynced(t, s, 1, 1, c.old)
			storeSynced(t, source, 1, c.v, c.synced)
			if c.copied {
				Must(t, s.Replicas().MarkAllUnclean(nil, replica.Copied))
			}
			from := replica.WithAgreement(&twin{store: source, id: 1, version: c.v}, c.agreement)
			AfterPowerCuts(t, []*disk.Mem{mem}, func() { Must(t, s.Resync(t.Context(), 1, c.v, from)) }, func(cut disk.Cut) {
				wantVouchedFor(t, rebooted(t, cut), 1, c.v, c.synced, cut.Finished)
			})
		})
	}
}

func TestPowerCutsDuringRepairCopy(t *testing.T) { // G1
	old, synced := RandomContent(5000), RandomContent(9000)
	mem := disk.NewMem()
	s, source := newestStore(t, mem, "/data"), newestStore(t, disk.NewMem(), "/data")
	storeSynced(t, s, 1, 1, old)
	storeSynced(t, source, 1, 3, synced)
	AfterPowerCuts(t, []*disk.Mem{mem}, func() { Must(t, s.Copy(t.Context(), 1, 3, SourceOf(source, 1))) }, func(cut disk.Cut) {
		if after := rebooted(t, cut); !wantVouchedFor(t, after, 1, 3, synced, cut.Finished) {
			wantVouchedFor(t, after, 1, 1, old, true)
		}
	})
}

func TestPowerCutsDuringBlockRepair(t *testing.T) { // G5
	content := RandomContent(9000)
	mem := disk.NewMem()
	s, source := newestStore(t, mem, "/data"), newestStore(t, disk.NewMem(), "/data")
	storeSynced(t, s, 1, 1, content)
	storeSynced(t, source, 1, 1, content)
	Flip(t, mem, s.Replicas().Find(1).Path(), 5000)
	Must(t, s.Volumes()[0].SyncAll())
	others := []replica.Source{&twin{store: source, id: 1, version: 1}}
	AfterPowerCuts(t, []*disk.Mem{mem}, func() { Must(t, s.Repair(t.Context(), 1, 1, others)) }, func(cut disk.Cut) {
		after := rebooted(t, cut)
		if _, err := Read(t, after, Chunk(1), 1, 0, len(content)); cut.Finished || proto.KindOf(err) != proto.DataCorrupt {
			wantVouchedFor(t, after, 1, 1, content, true)
		}
	})
}

func TestPowerCutsDuringClone(t *testing.T) { // G1
	content, tag := RandomContent(10*chunkfile.BlockSize), clonetag.Tag{Inode: 7, Index: 1, Serial: 2}
	for _, reflinks := range []bool{false, true} {
		mem := disk.NewMem()
		if reflinks {
			mem.AllowReflinks()
		}
		s, ctx := newestStore(t, mem, "/data"), replica.WithTag(t.Context(), tag)
		Must(t, Write(s, Chunk(1), 1, 0, content, true))
		AfterPowerCuts(t, []*disk.Mem{mem}, func() {
			if reflinked := s.Replicas().Reflink(ctx, 2, 1, 1, 1); reflinked != reflinks {
				t.Fatalf("reflinked: %t", reflinked)
			}
			Must(t, s.Copy(ctx, 2, 1, SourceOf(s, 1)))
		}, func(cut disk.Cut) {
			after := rebooted(t, cut)
			if wantVouchedFor(t, after, 2, 1, content, cut.Finished) {
				if got, err := after.Replicas().Find(2).Tag(); got != tag {
					t.Fatalf("the clone has the tag %v, error %v", got, err)
				}
			}
		})
	}
}

func TestPowerCutsDuringDiskMove(t *testing.T) { // G1
	content, disks := RandomContent(9000), NewTwoDisks(8<<20, 8<<20)
	s := newestStore(t, disks, "/a", "/b")
	storeSynced(t, s, 1, 1, content)
	from, to := s.Volumes()[0], s.Volumes()[1]
	if VolumeOf(s, 1) == to {
		from, to = to, from
	}
	AfterPowerCuts(t, []*disk.Mem{disks.A, disks.B}, func() {
		if moved, err := s.Replicas().Move(t.Context(), 1, from, to); !moved {
			t.Fatalf("not moved: %v", err)
		}
	}, func(cut disk.Cut) {
		after := bootStore(t, TwoDisks{A: cut.Disks[0], B: cut.Disks[1]}, "second", "/a", "/b")
		wantVouchedFor(t, after, 1, 1, content, true)
	})
}

// What a start finds in the page cache is reported to the master, which may then drop another replica.
func TestStartSyncsWhatTheKilledProcessLeft(t *testing.T) { // G7
	content, mem := RandomContent(9000), disk.NewMem()
	s, source := newestStore(t, mem, "/data"), newestStore(t, disk.NewMem(), "/data")
	storeSynced(t, source, 1, 1, content)
	killed := errors.New("killed")
	mem.SetHook(func(op disk.Op, _ string) error {
		if op == disk.OpSyncDir || op == disk.OpRemove {
			return killed
		}
		return nil
	})
	if err := s.Copy(t.Context(), 1, 1, SourceOf(source, 1)); !errors.Is(err, killed) {
		t.Fatal(err)
	}
	mem.SetHook(nil)
	Abandon(s)
	wantVouchedFor(t, newestStore(t, mem, "/data"), 1, 1, content, true)
	AfterPowerCuts(t, []*disk.Mem{mem}, func() {}, func(cut disk.Cut) {
		wantVouchedFor(t, rebooted(t, cut), 1, 1, content, true)
	})
}

func TestReservationIsAllocatedAgainAfterPowerLoss(t *testing.T) {
	const blocks = 50
	mem := disk.NewMem()
	s := newestStore(t, mem, "/data")
	Must(t, s.Reserve(1, 1, blockset.Of(blockset.Run{End: blocks}), true, true))
	r := s.Replicas().Find(1)
	Must(t, r.File().PunchHole(0, blocks*chunkfile.BlockSize)) // the journal lacks the allocation
	after := mem.CrashClone(1)
	bootStore(t, after, "second", "/data")
	if space := disk.SpaceOf(after, r.Path()); space < blocks*chunkfile.BlockSize {
		t.Errorf("%d bytes are allocated for %d reserved blocks", space, blocks)
	}
}
