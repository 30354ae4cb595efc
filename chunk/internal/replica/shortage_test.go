package replica_test

import (
	"math/rand/v2"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// randomShortage fails a third of the calls that need a descriptor or, for odd seeds, memory.
func randomShortage(seed uint64) func(disk.Op, string) error {
	var mu sync.Mutex
	random := rand.New(rand.NewPCG(seed, 1))
	return func(op disk.Op, _ string) error {
		mu.Lock()
		defer mu.Unlock()
		switch {
		case random.IntN(3) > 0:
		case op == disk.OpOpen || op == disk.OpSyncDir || op == disk.OpReadDir:
			return syscall.EMFILE
		case seed%2 == 1 && op != disk.OpSync && op != disk.OpSyncAll:
			return syscall.ENOMEM
		}
		return nil
	}
}

func TestRandomShortagesHarmNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for seed := range uint64(40) {
			random := rand.New(rand.NewPCG(seed, 0))
			mem := disk.NewMem()
			o := DirOptions(mem, "/data")
			o.OpenChunks = 2
			s := OpenJoined(t, o)
			Must(t, Write(s, Chunk(0), 1, 0, []byte("kept"), true))
			mem.SetHook(randomShortage(seed))
			for step := range 80 { // any request may fail
				switch n := 1 + random.IntN(5); random.IntN(8) {
				case 0, 1:
					_ = Write(s, Chunk(n), 1, uint64(random.IntN(9000)), RandomBytes(random, 5000), true)
				case 2:
					_ = s.Sync(Chunk(n), 1)
				case 3:
					_, _ = Read(t, s, Chunk(n), 1, 0, 9000)
				case 4:
					_ = s.Copy(t.Context(), proto.ChunkID(10+step), 1, SourceOf(s, 0))
				case 5:
					_ = s.Verify(t.Context(), proto.ChunkID(n))
				case 6:
					_ = s.Replicas().SyncIdle(0, 1)
				default:
					s.Volumes()[0].ProbeOnce()
					RefreshAll(s)
					CheckPresence(s)
				}
			}
			mem.SetHook(nil)
			Must(t, s.Replicas().SyncIdle(0, 1))
			for _, r := range s.Replicas().All() {
				Must(t, s.Verify(t.Context(), r.ID()))
			}
			WantHealthy(t, s)
			WantContent(t, s, 0, "kept")
		}
	})
}

func TestShortageAtStartCondemnsNothing(t *testing.T) {
	for _, fault := range []disk.Fault{{Op: disk.OpOpen, Path: "chunk-*"}, {Op: disk.OpReadDir, Path: "01"}} {
		mem := disk.NewMem()
		s := OpenJoined(t, DirOptions(mem, "/data"))
		Must(t, Write(s, Chunk(1), 1, 0, []byte("x"), true))
		Must(t, s.Close())
		fault.Err = syscall.EMFILE
		end := mem.Inject(fault)
		if _, err := store.Open(DirOptions(mem, "/data")); !disk.IsExhausted(err) {
			t.Fatalf("%s: %v", fault.Op, err)
		}
		end()
		WantContent(t, Reopen(t, mem), 1, "x")
	}
}

func TestIdleReplicasYieldTheirDescriptors(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	mem.SetHook(func(op disk.Op, _ string) error {
		if (op == disk.OpOpen || op == disk.OpSyncDir) && s.Replicas().Cached() >= 4 {
			return syscall.EMFILE
		}
		return nil
	})
	for n := range 20 {
		Must(t, Write(s, Chunk(n), 1, 0, []byte("x"), true))
		Must(t, s.Sync(Chunk(n), 1))
	}
}
