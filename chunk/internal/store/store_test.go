package store_test

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"syscall"
	"testing"

	"github.com/google/uuid"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/chunkdir"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

var _ pipeline.Store = (*store.Store)(nil)

func TestStoreAgainstModel(t *testing.T) {
	testsize.Long(t)
	testsize.Exhaustive(t)
	for _, c := range []struct {
		name string
		fs   disk.FS
		dir  string
		ops  int
	}{
		{"memory", disk.NewMem(), "/data", 3000},
		{"disk", disk.OS, t.TempDir(), 2000},
	} {
		t.Run(c.name, func(t *testing.T) {
			o := DirOptions(c.fs, filepath.Join(c.dir, "a"), filepath.Join(c.dir, "b"))
			o.OpenChunks = 3 // fewer than chunks, so that they are closed and opened
			s := OpenJoined(t, o)
			random := rand.New(rand.NewPCG(1, 2))
			models := make([]Model, 6)
			for op := range c.ops {
				n := random.IntN(len(models))
				RandomOp(t, s, random, Chunk(n), &models[n])
				if op%500 == 499 { // stop cleanly, or die
					if random.IntN(2) == 0 {
						Abandon(s)
					} else if err := s.Close(); err != nil {
						t.Fatal(err)
					}
					s = AcceptUnclean(t, OpenJoined(t, o))
				}
			}
			for n, m := range models {
				CheckReplica(t, s, Chunk(n), m)
			}
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// Replicas with equal content are equal files, whether writes, holes or zeros produced them.
func TestReplicasOfEqualContentAreEqualFiles(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	data := make([]byte, 40_000)
	copy(data[10_000:], "x")
	Must(t, Write(s, Chunk(1), 1, 0, data, true))
	Must(t, s.Zero(Chunk(2), 1, 0, 0, 40_000, true))
	Must(t, Write(s, Chunk(2), 1, 10_000, []byte("x"), false))
	Must(t, Write(s, Chunk(3), 1, 39_000, make([]byte, 1000), true))
	Must(t, Write(s, Chunk(3), 1, 8192, bytes.Repeat([]byte("y"), 8192), false))
	Must(t, s.Zero(Chunk(3), 1, 0, 0, 40_000, false))
	Must(t, Write(s, Chunk(3), 1, 10_000, []byte("x"), false))
	Must(t, s.Copy(t.Context(), 4, 1, SourceOf(s, 1)))
	Must(t, s.Close())
	var first []byte
	for n := range 4 {
		path := filepath.Join("/data", chunkdir.SubdirName(n+1), chunkdir.ChunkPrefix+Chunk(n+1).String())
		file, err := disk.ReadFile(mem, path, 4<<20)
		Must(t, err)
		copy(file[Capacity+16:], make([]byte, 16)) // the name differs, and so
		copy(file[Capacity+60:], make([]byte, 4))  // does the checksum
		if first == nil {
			first = file
		} else if !bytes.Equal(file, first) {
			t.Errorf("file %d differs from the first", n+1)
		}
	}
}

// What a read costs: one system call, aligned or not, up to 64 KiB.
func TestReadsAreOneCall(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	Must(t, Write(s, Chunk(1), 1, 0, make([]byte, 500_001), true))
	for _, c := range []struct{ off, n, calls int }{
		{0, 4096, 1}, {8192, 1 << 18, 1}, {100, 4096, 1}, {5000, 50_000, 1}, {499_712, 4096, 1}, {499_900, 4096, 1}, {100, 1 << 18, 3},
	} {
		before := mem.Calls(disk.OpRead)
		_, err := Read(t, s, Chunk(1), 1, uint64(c.off), c.n)
		Must(t, err)
		if calls := mem.Calls(disk.OpRead) - before; calls != c.calls {
			t.Errorf("read of %d at %d: %d calls, want %d", c.n, c.off, calls, c.calls)
		}
	}
}

// The footer of a new replica and its first bytes are allocated at once, and later bytes at
// write-back.
func TestRoomForFirstBytes(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	for i := range 3 {
		Must(t, Write(s, Chunk(1), 1, uint64(i)*5000, make([]byte, 5000), true))
		if calls := mem.Calls(disk.OpAllocate); calls != 2 {
			t.Errorf("after write %d room was asked for %d times, want 2", i, calls)
		}
	}
}

func TestRequestsThatMakeNoSense(t *testing.T) {
	s, err := store.Open(DirOptions(disk.NewMem(), "/data"))
	Must(t, err)
	WantKind(t, "before joining", Write(s, Chunk(1), 1, 0, []byte("x"), true), proto.Unavailable)
	WantKind(t, "version before joining", s.SetVersion(1, 2, true), proto.Unavailable)
	Must(t, s.Identity().Join(Cluster, 1, Capacity, 1))
	WantKind(t, "absent", Write(s, Chunk(1), 1, 0, []byte("x"), false), proto.NoReplica)
	WantKind(t, "absent sync", s.Sync(Chunk(1), 1), proto.NoReplica)
	WantKind(t, "foreign", Write(s, uuid.New(), 1, 0, []byte("x"), true), proto.WrongCluster)
	WantKind(t, "beyond", Write(s, Chunk(1), 1, Capacity, []byte("x"), true), proto.Range)
	WantKind(t, "far beyond", s.Zero(Chunk(1), 1, 0, 1<<63, 1<<63, true), proto.Range)
	WantKind(t, "no sums", s.Write(Chunk(1), 1, 0, 4095, []byte("xy"), make([]uint32, 1), true), proto.Invalid)
	WantKind(t, "version 0", Write(s, Chunk(1), 0, 0, []byte("x"), true), proto.Invalid)
	if n := s.Replicas().Count(); n != 0 {
		t.Errorf("%d replicas were made", n)
	}
	Must(t, s.Zero(Chunk(1), 1, 0, 500, 0, true))
	if got, err := Read(t, s, Chunk(1), 1, 0, 10); err != nil || len(got) != 0 {
		t.Errorf("a replica made empty: %q, %v", got, err)
	}
}

// Different replicas in parallel, and readers, syncs and reports beside writers.
func TestParallel(t *testing.T) {
	o := DirOptions(disk.NewMem(), "/data")
	o.OpenChunks = 4
	s := OpenJoined(t, o)
	var group sync.WaitGroup
	for n := range 8 {
		group.Go(func() {
			random := rand.New(rand.NewPCG(uint64(n), 7))
			var m Model
			for range 150 {
				RandomOp(t, s, random, Chunk(n), &m)
			}
			CheckReplica(t, s, Chunk(n), m)
		})
	}
	stop := make(chan struct{})
	var beside sync.WaitGroup
	beside.Go(func() {
		for {
			select {
			case <-stop:
				return
			default:
			}
			s.Replicas().BucketStates(0, 1)
			s.Replicas().Changes().Take(100)
			if err := s.Replicas().SyncIdle(0, 2); err != nil {
				t.Error(err)
			}
			n := rand.IntN(8)
			if _, err := Read(t, s, Chunk(n), 1, 0, 100_000); err != nil && !errors.Is(err, proto.NoReplica) {
				t.Error(err)
			}
		}
	})
	group.Wait()
	close(stop)
	beside.Wait()
	Must(t, s.Close())
}

// Creating, raising, copying and deleting one chunk concurrently ends in a state that some serial
// order of them could produce.
func TestParallelOrders(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	Must(t, Write(s, Chunk(9), 1, 0, []byte("source"), true))
	for range 200 {
		var group sync.WaitGroup
		group.Go(func() { _ = Write(s, Chunk(1), 1, 0, []byte("written"), true) })
		group.Go(func() { _ = s.SetVersion(1, 2, true) })
		group.Go(func() { _ = s.Copy(t.Context(), 1, 1, SourceOf(s, 9)) })
		group.Go(func() { _ = s.Delete(1, 1, 1) })
		group.Go(func() { _ = s.Sync(Chunk(1), 1) })
		group.Wait()
		if st := s.Replicas().State(1); st != nil {
			got, err := Read(t, s, Chunk(1), proto.Version(st.Version), 0, 100)
			if err != nil || string(got) != "" && string(got) != "written" && string(got) != "source" {
				t.Fatalf("%v: %q, %v", st, got, err)
			}
			Must(t, s.Delete(1, 9, 1))
		}
		if _, err := mem.Stat(ChunkFile(1)); !errors.Is(err, syscall.ENOENT) {
			t.Fatalf("the file stays: %v", err)
		}
	}
	if n := s.Replicas().Count(); n != 1 {
		t.Errorf("%d replicas are left", n)
	}
	Must(t, s.Close())
}
