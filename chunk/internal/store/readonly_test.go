package store_test

import (
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// readOnlyMount is a Mem on which one directory is mounted read-only.
type readOnlyMount struct {
	*disk.Mem
	dir string
}

func mountReadOnly(mem *disk.Mem, dir string) disk.FS {
	reads := []disk.Op{disk.OpOpen, disk.OpRead, disk.OpReadDir, disk.OpStat, disk.OpUsage, disk.OpLock}
	mem.SetHook(func(op disk.Op, name string) error {
		if strings.HasPrefix(name, dir) && !slices.Contains(reads, op) {
			return syscall.EROFS
		}
		return nil
	})
	return readOnlyMount{mem, dir}
}

func (m readOnlyMount) OpenFile(name string, flag int, perm fs.FileMode) (disk.File, error) {
	if flag != os.O_RDONLY && strings.HasPrefix(name, m.dir) {
		return nil, syscall.EROFS
	}
	return m.Mem.OpenFile(name, flag, perm)
}

func wantSalvaged(t *testing.T, s *store.Store, id proto.ChunkID, want string) {
	t.Helper()
	if st := s.Replicas().State(id); !st.GetFailing() || !st.Unclean || st.Corrupt {
		t.Fatalf("chunk %v is reported as %v", id, st)
	}
	if _, err := Read(t, s, Chunk(int(id)), 1, 0, 100); err == nil {
		t.Errorf("the unclean chunk %v serves clients", id)
	}
	if got, err := Read(t, s, Chunk(int(id)), 1|replica.AsSalvage, 0, 100); err != nil || !strings.HasPrefix(string(got), want) {
		t.Errorf("salvage of chunk %v: %q, %v", id, got, err)
	}
	if _, err := s.ExchangeHistory(Chunk(int(id)), 1|replica.AsSalvage, changes.History{}); err != nil {
		t.Errorf("history of the salvaged chunk %v: %v", id, err)
	}
}

func TestStartServesAReadOnlyDisk(t *testing.T) {
	for _, dirs := range [][]string{{"/b"}, {"/a", "/b"}} {
		mem := disk.NewMem()
		s, inB := Spread(t, mem)
		Must(t, s.Close())
		s, err := openAsService(mountReadOnly(mem, "/b"), dirs...)
		Must(t, err)
		for _, id := range inB {
			WantContent(t, s, int(id), "content")
			WantKind(t, "write", Write(s, Chunk(int(id)), 1, 0, []byte("other"), false), proto.IO)
			if st := s.Replicas().State(id); !st.Failing || st.Slow || st.Unclean || st.Corrupt {
				t.Errorf("with %v: %v", dirs, st)
			}
		}
		Must(t, s.Identity().Join(Cluster, 1, Capacity, 2))
		Must(t, s.Close())
	}
}

func TestSyncedDataIsSalvagedFromAReadOnlyDiskAfterAPowerCut(t *testing.T) {
	for seed := range uint64(8) {
		mem := disk.NewMem()
		s := OpenJoined(t, DirOptions(mem, "/data"))
		Must(t, Write(s, Chunk(1), 1, 0, []byte("synced"), true))
		Must(t, s.Sync(Chunk(1), 1))
		Must(t, Write(s, Chunk(1), 1, 6, RandomContent(9000), false))
		s = Reopen(t, mountReadOnly(mem.CrashClone(seed), "/data"))
		wantSalvaged(t, s, 1, "synced")
		Must(t, s.Close())
	}
}

func TestDiskThatReturnsReadOnlyIsSalvaged(t *testing.T) {
	mem := disk.NewMem()
	s, inB := Spread(t, mem)
	Must(t, s.Close())
	s, err := openAsService(mountReadOnly(mem, "/b"), "/a")
	Must(t, err)
	_, err = s.AddDisk("/b")
	Must(t, err)
	wantSalvaged(t, s, inB[0], "content")
}

func TestSyncOnADiskThatTurnedReadOnlyKeepsTheSyncedData(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	Must(t, Write(s, Chunk(1), 1, 0, []byte("synced"), true))
	Must(t, s.Sync(Chunk(1), 1))
	_, err := Read(t, s, Chunk(1), 1|replica.AsSalvage, 0, 100)
	WantKind(t, "salvage from a disk that takes writes", err, proto.WrongVersion)
	Must(t, Write(s, Chunk(1), 1, 6, []byte("more"), false))
	mountReadOnly(mem, "/data")
	WantKind(t, "sync", s.Sync(Chunk(1), 1), proto.DataCorrupt)
	wantSalvaged(t, s, 1, "synced")
}
