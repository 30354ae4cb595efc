package chunk

import (
	"math/rand/v2"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

func wantHealthy(t *testing.T, s *Store) {
	t.Helper()
	if list := bad(s); len(list) > 0 {
		t.Fatalf("reported as corrupt: %v", list)
	}
	for _, d := range s.disks() {
		if d.Sick {
			t.Fatalf("out of service: %v", d)
		}
	}
}

func wantContent(t *testing.T, s *Store, n int, want string) {
	t.Helper()
	if got, err := read(t, s, testChunk(n), 1, 0, 100); err != nil || string(got) != want {
		t.Fatalf("chunk %d: %q, %v; want %q", n, got, err, want)
	}
}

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
			o := testOptions(mem, "/data")
			o.OpenChunks = 2
			s := openStore(t, o)
			must(t, write(s, testChunk(0), 1, 0, []byte("kept"), true))
			mem.SetHook(randomShortage(seed))
			for step := range 80 { // any request may fail
				switch n := 1 + random.IntN(5); random.IntN(8) {
				case 0, 1:
					_ = write(s, testChunk(n), 1, uint64(random.IntN(9000)), randomBytes(random, 5000), true)
				case 2:
					_ = s.Sync(testChunk(n), 1)
				case 3:
					_, _ = read(t, s, testChunk(n), 1, 0, 9000)
				case 4:
					_ = s.Copy(t.Context(), proto.ChunkID(10+step), 1, sourceOf(s, 0))
				case 5:
					_ = s.Verify(t.Context(), proto.ChunkID(n))
				case 6:
					_ = s.settle(0, 1)
				default:
					s.folders[0].probe()
					s.refresh()
					s.lookForFolders()
				}
			}
			mem.SetHook(nil)
			must(t, s.settle(0, 1))
			for id := range s.index.all() {
				must(t, s.Verify(t.Context(), id))
			}
			wantHealthy(t, s)
			wantContent(t, s, 0, "kept")
		}
	})
}

func TestShortageAtStartCondemnsNothing(t *testing.T) {
	for _, fault := range []disk.Fault{{Op: disk.OpOpen, Path: "chunk-*"}, {Op: disk.OpReadDir, Path: "01"}} {
		mem := disk.NewMem()
		s := openStore(t, testOptions(mem, "/data"))
		must(t, write(s, testChunk(1), 1, 0, []byte("x"), true))
		must(t, s.Close())
		fault.Err = syscall.EMFILE
		end := mem.Inject(fault)
		if _, err := OpenStore(testOptions(mem, "/data")); !disk.IsExhausted(err) {
			t.Fatalf("%s: %v", fault.Op, err)
		}
		end()
		wantContent(t, openStoreAt(t, mem), 1, "x")
	}
}

func TestIdleReplicasYieldTheirDescriptors(t *testing.T) {
	mem := disk.NewMem()
	s := openStore(t, testOptions(mem, "/data"))
	mem.SetHook(func(op disk.Op, _ string) error {
		if (op == disk.OpOpen || op == disk.OpSyncDir) && len(s.cache.ring) >= 4 {
			return syscall.EMFILE
		}
		return nil
	})
	for n := range 20 {
		must(t, write(s, testChunk(n), 1, 0, []byte("x"), true))
		must(t, s.Sync(testChunk(n), 1))
	}
}
