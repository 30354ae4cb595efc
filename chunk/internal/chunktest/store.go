package chunktest

import (
	"flag"
	"fmt"
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/invariant"
	"github.com/distrifs/distrifs/internal/superblock"
	"github.com/distrifs/distrifs/proto"
)

var Cluster = proto.ClusterID(uuid.MustParse("01234567-89ab-4def-8123-456789abcdef"))

const Capacity = 1 << 20

func Chunk(n int) uuid.UUID { return Cluster.ChunkUUID(proto.ChunkID(n)) }

func DirOptions(fsys disk.FS, dirs ...string) store.Options {
	return store.Options{Dirs: dirs, FS: fsys, Logger: slog.New(slog.DiscardHandler)}
}

// OpenJoined opens a store that belongs to Cluster.
func OpenJoined(t testing.TB, o store.Options) *store.Store {
	t.Helper()
	return OpenJoinedAs(t, o, 1, 1)
}

// OpenJoinedAs opens a store that has joined Cluster as a node.
func OpenJoinedAs(t testing.TB, o store.Options, node proto.NodeID, epoch proto.Epoch) *store.Store {
	t.Helper()
	s, err := store.Open(o)
	Must(t, err)
	Must(t, s.Identity().Join(Cluster, node, Capacity, epoch))
	return s
}

// Reopen opens the store in /data, for example after a crash, without joining again.
func Reopen(t testing.TB, fsys disk.FS) *store.Store {
	t.Helper()
	s, err := store.Open(DirOptions(fsys, "/data"))
	Must(t, err)
	return s
}

// AllowOneBlock lets the directories have compact files of one block, as 0.4.0 did.
func AllowOneBlock(t testing.TB, s *store.Store) {
	t.Helper()
	for _, v := range s.Volumes() {
		Must(t, v.UpdateSuperblock(func(sb *superblock.Superblock) { sb.Compact = true }))
	}
}

// CompactStore is OpenJoined with AllowOneBlock.
func CompactStore(t testing.TB, o store.Options) *store.Store {
	t.Helper()
	s := OpenJoined(t, o)
	AllowOneBlock(t, s)
	return s
}

// BenchStore opens a store on /dev/shm, if that exists, to measure the store and not the disk.
func BenchStore(b *testing.B) *store.Store {
	b.Helper()
	dir := b.TempDir()
	if shm, err := os.MkdirTemp("/dev/shm", "chunk-bench-"); err == nil {
		b.Cleanup(func() { os.RemoveAll(shm) })
		dir = shm
	}
	s, err := store.Open(DirOptions(disk.OS, dir))
	Must(b, err)
	Must(b, s.Identity().Join(Cluster, 1, proto.DefaultChunkSize, 1))
	b.Cleanup(func() { Must(b, s.Close()) })
	return s
}

// Spread opens a store of two directories with 20 replicas. inB lists those in /b.
func Spread(t *testing.T, mem *disk.Mem) (s *store.Store, inB []proto.ChunkID) {
	s = OpenJoined(t, DirOptions(mem, "/a", "/b"))
	for n := 1; n <= 20; n++ {
		Must(t, Write(s, Chunk(n), 1, 0, []byte("content"), true))
		if VolumeOf(s, proto.ChunkID(n)).Path() == "/b" {
			inB = append(inB, proto.ChunkID(n))
		}
	}
	if len(inB) == 0 || len(inB) == 20 {
		t.Fatalf("%d in /b: this shows nothing", len(inB))
	}
	s.Replicas().Changes().Take(100)
	return s, inB
}

// Abandon leaves what kill -9 leaves: nothing is synced or cleared, and the locks are gone.
func Abandon(s *store.Store) {
	for _, vol := range s.Volumes() {
		_ = vol.Release() // a killed process sees no errors
	}
}

// AcceptUnclean acts as the master that makes all unclean replicas authoritative.
func AcceptUnclean(t testing.TB, s *store.Store) *store.Store {
	t.Helper()
	for _, r := range s.Replicas().BucketStates(0, 1) {
		if r.Unclean && !r.Corrupt {
			Must(t, s.MakeAuthoritative(proto.ChunkID(r.Chunk), proto.Version(r.Version)))
		}
	}
	return s
}

// CloseAll closes all files, as the cache does with unused ones.
func CloseAll(s *store.Store) { s.Replicas().CloseFiles() }

// RefreshAll measures every volume, as the server does each second.
func RefreshAll(s *store.Store) {
	for _, vol := range s.Volumes() {
		s.Refresh(vol)
	}
}

// CheckPresence checks every volume, as the server does each second.
func CheckPresence(s *store.Store) {
	for _, vol := range s.Volumes() {
		s.CheckPresence(vol)
	}
}

// MakeSlow feeds a volume latencies that make it count as slow.
func MakeSlow(t testing.TB, vol *replica.Volume) {
	t.Helper()
	vol.SetTypicalLatency(time.Millisecond)
	for minute := range time.Duration(60) {
		vol.RecordLatency(time.Now().Add(minute*time.Minute), time.Minute)
	}
	if !vol.Is(datadir.Slow) {
		t.Fatalf("%s is not slow", vol.Path())
	}
}

// VolumeOf returns the volume that holds a chunk.
func VolumeOf(s *store.Store, id proto.ChunkID) *replica.Volume {
	return s.Replicas().Find(id).Locate().Volume
}

// RunTests is the TestMain of every package whose tests use a store. It checks invariants, unless
// benchmarks are run too.
func RunTests(m *testing.M) {
	if flag.Parse(); flag.Lookup("test.bench").Value.String() == "" {
		invariant.Enable()
	}
	code := m.Run()
	if err := replica.CheckIdleState(); err != nil {
		fmt.Println("FAIL:", err)
		code = 1
	}
	os.Exit(code)
}
