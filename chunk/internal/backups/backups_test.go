package backups

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/storedbackup"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestMain(m *testing.M) { RunTests(m) }

type server struct {
	*Keeper
	t     *testing.T
	store *store.Store
}

func start(t *testing.T, s *store.Store) *server {
	k := New(s.Identity())
	k.LoadRevocations(s.Volumes())
	RefreshAll(s)
	ctx, cancel := context.WithCancel(t.Context())
	var tasks sync.WaitGroup
	for _, vol := range s.Volumes() {
		tasks.Go(func() { k.Run(ctx, vol.Dir) })
	}
	t.Cleanup(func() { cancel(); tasks.Wait() })
	synctest.Wait()
	return &server{k, t, s}
}

func onDisk(t *testing.T, test func(t *testing.T, s *server, mem *disk.Mem)) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		test(t, start(t, OpenJoined(t, DirOptions(mem, "/data"))), mem)
	})
}

func contentOf(index uint64, size int) []byte { return bytes.Repeat([]byte{byte(index)}, size) }

func pieces(restore, index uint64, size int) (list []*pb.StoreBackup) {
	b := &pb.StoredBackup{Restore: restore, Start: restore + 1, Index: index}
	for data := range slices.Chunk(contentOf(index, size), size/4) {
		list = append(list, &pb.StoreBackup{Backup: b, Offset: uint64(len(list) * size / 4), Data: data, Last: len(list) == 3})
	}
	return list
}

func (s *server) send(restore, index uint64, size int) error {
	for _, piece := range pieces(restore, index, size) {
		if err := s.Store(s.t.Context(), piece); err != nil {
			return err
		}
	}
	return nil
}

// wantFiles compares a directory with names, in which a backup is RESTORE/INDEX.
func wantFiles(t *testing.T, fsys disk.FS, dir, want string) {
	t.Helper()
	entries, _ := fsys.ReadDir(dir + "/backups")
	var got []string
	for _, e := range entries {
		name := e.Name()
		if _, b := storedbackup.Parse(name); b != nil {
			name = fmt.Sprintf("%d/%d", b.Restore, b.Index)
		}
		got = append(got, name)
	}
	if strings.Join(got, " ") != want {
		t.Errorf("%s has %v, want %s", dir, got, want)
	}
}

func TestRetention(t *testing.T) {
	onDisk(t, func(t *testing.T, s *server, mem *disk.Mem) {
		for _, index := range []uint64{10, 20, 90} {
			Must(t, s.send(0, index, 400))
		}
		wantFiles(t, mem, "/data", "0/20 0/90")
		WantKind(t, "an older backup", s.send(0, 30, 400), proto.OldEpoch)
		Must(t, s.Purge())
		wantFiles(t, mem, "/data", "0/20 0/90")

		// Restores of old backups, by mistake, do not push out the best one.
		for restore := uint64(100); restore <= 400; restore += 100 {
			for index := range uint64(3) {
				Must(t, s.send(restore, restore/10+index, 400))
			}
		}
		foreign := storedbackup.Name(proto.ClusterID{99}, &pb.StoredBackup{Start: 1, Index: 1})
		PutFile(t, mem, "/data/backups/"+foreign, "of another cluster")
		PutFile(t, mem, "/data/backups/notes", "of an operator")
		Must(t, s.send(400, 43, 400))
		_, err := mem.Stat("/data/backups/" + foreign)
		Must(t, err)
		Must(t, mem.Remove("/data/backups/"+foreign))
		wantFiles(t, mem, "/data", "0/90 300/32 400/42 400/43 notes")
		Must(t, s.Purge())
		wantFiles(t, mem, "/data", "400/42 400/43 notes")
	})
}

func TestBackupSpaceIsBounded(t *testing.T) {
	onDisk(t, func(t *testing.T, s *server, mem *disk.Mem) {
		mem.SetCapacity(40 << 20)
		for index := range uint64(3) { // the oldest makes room
			Must(t, s.send(0, index+1, 1800<<10))
		}
		WantKind(t, "beyond a tenth", s.send(0, 4, 3<<20), proto.NoSpace)
		wantFiles(t, mem, "/data", "0/3")

		_, free, err := mem.Usage("/data")
		Must(t, err)
		PutFile(t, mem, "/filler", strings.Repeat("x", int(free-minFree-1<<20)))
		WantKind(t, "beyond half of the free space", s.send(0, 5, 800<<10), proto.NoSpace)
		wantFiles(t, mem, "/data", "0/3")
		Must(t, s.send(0, 6, 400<<10))
		WantHealthy(t, s.store)
	})
}

// After a power cut at any point, every backup is whole, and the last confirmed one is there.
func TestBackupsSurvivePowerCuts(t *testing.T) {
	onDisk(t, func(t *testing.T, s *server, mem *disk.Mem) {
		const size = 16 << 10
		confirmed, cuts := uint64(0), uint64(0)
		cut := func(disk.Op, string) error {
			for range 8 {
				cuts++
				after, newest := mem.CrashClone(cuts), uint64(0)
				entries, _ := after.ReadDir("/data/backups")
				for _, e := range entries {
					if _, b := storedbackup.Parse(e.Name()); b != nil {
						if newest = max(newest, b.Index); !bytes.Equal(ContentOf(t, after, "/data/backups/"+e.Name()), contentOf(b.Index, size)) {
							t.Errorf("cut %d: backup %d is torn", cuts, b.Index)
						}
					}
				}
				if newest < confirmed {
					t.Errorf("cut %d: backup %d is lost", cuts, confirmed)
				}
			}
			return nil
		}
		mem.SetHook(cut)
		for index := uint64(1); index <= 3; index++ {
			Must(t, s.send(0, index, size))
			confirmed = index
			Must(t, cut("", ""))
		}
		mem.SetHook(nil)
		file, err := mem.Stat("/data/backups/" + storedbackup.Name(Cluster, s.Newest()))
		if Must(t, err); file.Mode().Perm() != 0o600 {
			t.Errorf("the mode is %v", file.Mode())
		}
	})
}

func TestUnfinishedBackups(t *testing.T) {
	onDisk(t, func(t *testing.T, s *server, mem *disk.Mem) {
		Must(t, s.send(0, 1, 400))
		earlier, later := pieces(0, 2, 400), pieces(0, 3, 400)
		Must(t, s.Store(t.Context(), earlier[0]))
		Must(t, s.Store(t.Context(), later[0]))
		WantKind(t, "a late piece", s.Store(t.Context(), earlier[1]), proto.Invalid)
		WantKind(t, "a gap", s.Store(t.Context(), later[3]), proto.Invalid)
		WantKind(t, "no description", s.Store(t.Context(), &pb.StoreBackup{}), proto.Malformed)
		Must(t, mem.SyncDir("/data/backups"))

		crashed := mem.CrashClone(1)
		if restarted := start(t, Reopen(t, crashed)); restarted.Newest().GetIndex() != 1 {
			t.Errorf("a restart finds %v", restarted.Newest())
		}
		wantFiles(t, crashed, "/data", "0/1")
		time.Sleep(abandonAfter + 2*checkEvery)
		synctest.Wait()
		wantFiles(t, mem, "/data", "0/1")

		Must(t, mem.Remove("/data/backups/"+storedbackup.Name(Cluster, s.Newest())))
		time.Sleep(checkEvery)
		if synctest.Wait(); s.Newest() != nil {
			t.Error("a deleted backup is still reported")
		}
	})
}

func TestAnotherDiskTakesOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		s := start(t, OpenJoined(t, DirOptions(mem, "/a", "/b")))
		Must(t, s.send(0, 1, 400))
		mem.SetHook(func(op disk.Op, name string) error {
			if op == disk.OpSync && strings.HasPrefix(name, "/a/") {
				return syscall.EIO
			}
			return nil
		})
		if s.send(0, 2, 400) == nil {
			t.Error("a failed sync was ignored")
		}
		Must(t, s.send(0, 3, 400))
		Must(t, s.send(0, 4, 400))
		wantFiles(t, mem, "/a", "")
		wantFiles(t, mem, "/b", "0/3 0/4")
	})
}

func TestRevocationsSurviveAPowerCut(t *testing.T) {
	onDisk(t, func(t *testing.T, s *server, mem *disk.Mem) {
		for _, sealed := range []string{"first", "second", ""} { // an empty list replaces nothing
			s.SetRevocations([]byte(sealed))
			Must(t, s.SyncRevocations())
		}
		for seed := range uint64(4) {
			if got := start(t, Reopen(t, mem.CrashClone(seed))).Revocations(); fmt.Sprintf("%s", got) != "[second]" {
				t.Errorf("presents %s", got)
			}
		}
	})
}
