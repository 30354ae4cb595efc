package replica_test

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

const crowd = 40

// syncCrowd writes many chunks, calls between, and syncs them at once on a disk that takes time.
func syncCrowd(t *testing.T, s *store.Store, mem *disk.Mem, between func(), syncfs func() error) (errs [crowd]error) {
	for n := range crowd {
		Must(t, Write(s, Chunk(n), 1, 0, []byte("x"), true))
	}
	between()
	mem.SetHook(func(op disk.Op, _ string) error {
		switch op {
		case disk.OpSync:
			time.Sleep(10 * time.Millisecond)
		case disk.OpSyncAll:
			return syncfs()
		}
		return nil
	})
	defer mem.SetHook(nil)
	var group sync.WaitGroup
	for n := range crowd {
		group.Go(func() { errs[n] = s.Sync(Chunk(n), 1) })
		synctest.Wait()
	}
	group.Wait()
	return errs
}

func succeed() error { return nil }

func wantAfterPowerCut(t *testing.T, mem *disk.Mem, first, end int, want string) {
	t.Helper()
	after := AcceptUnclean(t, Reopen(t, mem.CrashClone(1))) // it loses all that is not durable
	for n := first; n < end; n++ {
		if got, err := Read(t, after, Chunk(n), 1, 0, 10); err != nil || string(got) != want {
			t.Fatalf("chunk %d after a power cut: %q, %v", n, got, err)
		}
	}
}

func TestConcurrentSyncsShareAFlush(t *testing.T) {
	for result, want := range map[error]int{nil: 7, errors.ErrUnsupported: 2 * crowd} {
		synctest.Test(t, func(t *testing.T) {
			mem := disk.NewMem()
			s := OpenJoined(t, DirOptions(mem, "/data"))
			before := mem.Calls(disk.OpSync) + mem.Calls(disk.OpSyncDir)
			errs := syncCrowd(t, s, mem, func() {}, func() error { return result })
			Must(t, errors.Join(errs[:]...))
			Must(t, s.Replicas().SyncIdle(0, 2))
			if got := mem.Calls(disk.OpSync) + mem.Calls(disk.OpSyncDir) - before; got != want {
				t.Errorf("syncfs returns %v: %d separate syncs, want %d", result, got, want)
			}
			wantAfterPowerCut(t, mem, 0, crowd, "x")
		})
	}
}

func TestSuccessiveSyncsShareAFlush(t *testing.T) {
	mem := disk.NewMem()
	s := newestStore(t, mem, "/data")
	for n := range crowd { // a program that syncs each file as it goes has nothing to share
		Must(t, errors.Join(Write(s, Chunk(n), 1, 0, []byte("x"), true), s.Sync(Chunk(n), 1)))
	}
	for n := range crowd {
		Must(t, Write(s, Chunk(n), 1, 0, []byte("y"), false))
	}
	before := mem.Calls(disk.OpSync)
	for n := range crowd {
		Must(t, s.Sync(Chunk(n), 1))
	}
	if own, shared := mem.Calls(disk.OpSync)-before, mem.Calls(disk.OpSyncAll); own != 7 || shared != 1 {
		t.Errorf("%d syncs of files and %d of the filesystem, want 7 and 1", own, shared)
	}
	wantAfterPowerCut(t, mem, 0, crowd, "y")
}

// L9
func TestSharedSyncHidesNoFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		s := OpenJoined(t, DirOptions(mem, "/data"))
		errs := syncCrowd(t, s, mem, func() { mem.FailWriteBack(ChunkFile(crowd - 1)) }, succeed)
		Must(t, errors.Join(errs[:crowd-1]...))
		WantKind(t, "sync", errs[crowd-1], proto.DataCorrupt)
	})
}

func TestSharedSyncCoversNoLaterChange(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	mem.SetHook(func(op disk.Op, _ string) error {
		if op == disk.OpRename { // the data is written, but the name is not
			s.Volumes()[0].SyncShared()
		}
		return nil
	})
	Must(t, Write(s, Chunk(1), 1, 0, []byte("x"), true))
	mem.SetHook(nil)
	Must(t, s.Sync(Chunk(1), 1))
	wantAfterPowerCut(t, mem, 1, 2, "x")

	s.Volumes()[0].SyncShared()
	Must(t, Write(s, Chunk(1), 1, 0, []byte("y"), false))
	Must(t, s.Sync(Chunk(1), 1))
	wantAfterPowerCut(t, mem, 1, 2, "y")
}

func TestSyncsDoNotWaitForBulkWriters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		s := OpenJoined(t, DirOptions(mem, "/data"))
		shares := func(when string, want bool, syncfs func() error) {
			before := mem.Calls(disk.OpSyncAll)
			errs := syncCrowd(t, s, mem, func() {}, syncfs)
			Must(t, errors.Join(errs[:]...))
			if got := mem.Calls(disk.OpSyncAll) > before; got != want {
				t.Errorf("%s: sharing is %v", when, got)
			}
		}
		for _, end := range []func() error{
			func() error { return s.Sync(Chunk(crowd), 1) },
			func() error { return s.Replicas().Delete(crowd, 1) },
		} {
			for range 20 {
				Must(t, Write(s, Chunk(crowd), 1, 0, make([]byte, Capacity), true))
			}
			shares("beside a bulk writer", false, succeed)
			Must(t, end())
			shares("after a bulk writer", true, succeed)
		}
		shares("beside another program", true, func() error { time.Sleep(3 * time.Second); return nil })
		shares("after a slow syncfs", false, succeed)
		time.Sleep(time.Minute)
		shares("much later", true, succeed)
	})
}
