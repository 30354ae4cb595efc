package replica_test

import (
	"bytes"
	"io/fs"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

// lateErrors is a disk on which the thread that received a sync error is descheduled.
type lateErrors struct{ *disk.Mem }

type lateErrorFile struct{ disk.File }

func (l lateErrors) OpenFile(name string, flag int, perm fs.FileMode) (disk.File, error) {
	file, err := l.Mem.OpenFile(name, flag, perm)
	return lateErrorFile{file}, err
}

func (f lateErrorFile) Sync() error {
	err := f.File.Sync()
	for i := 0; err != nil && i < 200; i++ {
		runtime.Gosched()
	}
	return err
}

// G1, L9: whatever write-back fails, and whichever call the kernel reports it to, the bytes of a
// successful Sync are on the disk.
func TestRandomWriteBackErrorsAreNeverHidden(t *testing.T) {
	testsize.Exhaustive(t)
	const chunks = 6
	confirmed, refused := 0, 0
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		mem := disk.NewMem()
		o := DirOptions(lateErrors{mem}, "/data")
		o.Together, o.OpenChunks = 1+random.IntN(2), 2+random.IntN(2*chunks)
		s := OpenJoined(t, o)
		var want [chunks][]byte
		for range 60 {
			n := random.IntN(chunks)
			r := s.Replicas().Find(proto.ChunkID(n))
			switch op := random.IntN(10); {
			case r == nil || op < 4:
				if data := RandomBytes(random, 600); Write(s, Chunk(n), 1, 0, data, true) == nil {
					want[n] = data
				}
			case op < 5:
				mem.FailWriteBack(r.Path())
			case op < 6:
				mem.Evict()
			case op < 8: // replicas fall due one after the other
				for _, due := range random.Perm(chunks)[:1+n] {
					if r := s.Replicas().Find(proto.ChunkID(due)); r != nil {
						r.MakeDue()
						_ = s.Replicas().SyncIdle(time.Hour, 2) // a failure shows in a later Sync
					}
				}
			default:
				if !anySyncSucceeds(s, n) {
					refused++
					continue
				}
				confirmed++
				mem.Evict()
				file, err := mem.OpenFile(r.Path(), 0, 0)
				Must(t, err)
				got := make([]byte, len(want[n]))
				if _, err := file.ReadAt(got, 0); err != nil || !bytes.Equal(got, want[n]) {
					t.Fatalf("seed %d: chunk %d was reported as synced and is not on the disk (%v)", seed, n, err)
				}
			}
		}
	}
	if confirmed == 0 || refused == 0 {
		t.Errorf("%d syncs succeeded and %d failed: both must occur", confirmed, refused)
	}
}

func anySyncSucceeds(s *store.Store, n int) bool {
	var succeeded atomic.Bool
	var group sync.WaitGroup
	for range 3 {
		group.Go(func() {
			if s.Sync(Chunk(n), 1) == nil {
				succeeded.Store(true)
			}
		})
	}
	group.Wait()
	return succeeded.Load()
}

func TestFailedDirectorySyncIsNotRetried(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	neighbours := []int{1, 257}
	for _, n := range neighbours {
		Must(t, Write(s, Chunk(n), 1, 0, []byte("x"), true))
	}
	mem.Inject(disk.Fault{Op: disk.OpSyncDir, Times: 1})
	for _, n := range neighbours {
		WantKind(t, "sync", s.Sync(Chunk(n), 1), proto.DataCorrupt)
	}
}
