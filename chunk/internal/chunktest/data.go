package chunktest

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/proto"
)

// SumsOf returns the checksums that accompany data at off.
func SumsOf(off uint64, data []byte) []uint32 {
	var sums []uint32
	for len(data) > 0 {
		n := min(int(chunkfile.BlockSize-off%chunkfile.BlockSize), len(data))
		sums = append(sums, crc32.Checksum(data[:n], chunkfile.Castagnoli))
		off, data = off+uint64(n), data[n:]
	}
	return sums
}

func Write(s *store.Store, chunk uuid.UUID, v proto.Version, off uint64, data []byte, create bool) error {
	return s.Write(chunk, v, 0, off, data, SumsOf(off, data), create)
}

// Read reads n bytes and checks the checksums that come with them.
func Read(t testing.TB, s *store.Store, chunk uuid.UUID, v proto.Version, off uint64, n int) ([]byte, error) {
	t.Helper()
	dst := bytes.Repeat([]byte{0xdb}, n)
	sums := make([]uint32, chunkfile.CountParts(off, n))
	got, err := s.Read(chunk, v, off, dst, sums)
	if err != nil {
		return nil, err
	}
	for i, want := range SumsOf(off, dst[:got]) {
		if sums[i] != want {
			t.Errorf("read of %d at %d: checksum of piece %d is %08x, want %08x", n, off, i, sums[i], want)
		}
	}
	return dst[:got], nil
}

func MustRead(t *testing.T, s *store.Store, v proto.Version) []byte {
	t.Helper()
	got, err := Read(t, s, Chunk(1), v, 0, Capacity)
	Must(t, err)
	return got
}

// SourceOf reads chunk id for a copy.
func SourceOf(s *store.Store, id int) replica.ReadFunc {
	return func(_ context.Context, off uint64, dst []byte, sums []uint32) (int, error) {
		version := s.Replicas().State(proto.ChunkID(id)).Version
		return s.Read(Chunk(id), proto.Version(version), off, dst, sums)
	}
}

func RandomBytes(r *rand.Rand, n int) []byte {
	b := make([]byte, n)
	for i := 0; i+8 <= n; i += 8 {
		binary.LittleEndian.PutUint64(b[i:], r.Uint64())
	}
	for i := n &^ 7; i < n; i++ {
		b[i] = byte(r.Uint32())
	}
	return b
}

func RandomContent(n int) []byte { return RandomBytes(rand.New(rand.NewPCG(1, uint64(n))), n) }

const FirstShard = 10 // ID; shard n is on node n+1

// Model is what a replica should hold.
type Model []byte

func (m *Model) Write(off uint64, data []byte) {
	if end := int(off) + len(data); end > len(*m) {
		*m = append(*m, make([]byte, end-len(*m))...)
	}
	copy((*m)[off:], data)
}

func (m Model) Read(off uint64, n int) []byte {
	if off >= uint64(len(m)) {
		return nil
	}
	return m[off:min(int(off)+n, len(m))]
}

// RandomRange is a range within a chunk, of any alignment, often a small one.
func RandomRange(r *rand.Rand) (off uint64, n int) {
	limit := []int{10, 5000, 100_000, Capacity}[r.IntN(4)]
	off = uint64(r.IntN(Capacity))
	if r.IntN(3) == 0 {
		off = off / chunkfile.BlockSize * chunkfile.BlockSize
	}
	n = 1 + r.IntN(min(limit, Capacity-int(off)))
	if r.IntN(3) == 0 {
		n = max(1, n/chunkfile.BlockSize*chunkfile.BlockSize)
	}
	return off, n
}

func RandomOp(t *testing.T, s *store.Store, random *rand.Rand, chunk uuid.UUID, m *Model) {
	t.Helper()
	off, n := RandomRange(random)
	switch random.IntN(10) {
	case 0, 1, 2, 3:
		data := RandomBytes(random, n)
		if err := Write(s, chunk, 1, off, data, true); err != nil {
			t.Fatalf("write %d at %d: %v", n, off, err)
		}
		m.Write(off, data)
	case 4, 5:
		if err := s.Zero(chunk, 1, 0, off, uint64(n), true); err != nil {
			t.Fatalf("zero %d at %d: %v", n, off, err)
		}
		m.Write(off, make([]byte, n))
	case 6:
		if err := s.Sync(chunk, 1); err != nil && !errors.Is(err, proto.NoReplica) {
			t.Fatal(err)
		}
	default:
		got, err := Read(t, s, chunk, 1, off, n)
		if *m == nil && errors.Is(err, proto.NoReplica) {
			return
		}
		if err != nil || !bytes.Equal(got, m.Read(off, n)) {
			t.Fatalf("read %d at %d: %d bytes, %v: not what was written", n, off, len(got), err)
		}
	}
}

// CheckReplica compares a replica with its model, by Read and as a plain file.
func CheckReplica(t *testing.T, s *store.Store, chunk uuid.UUID, m Model) {
	t.Helper()
	got, err := Read(t, s, chunk, 1, 0, Capacity)
	if err != nil || !bytes.Equal(got, m) {
		t.Fatalf("read: %d bytes, %v; want the %d of the model", len(got), err, len(m))
	}
	id, _ := Cluster.ChunkOf(chunk)
	vol := VolumeOf(s, id)
	file, err := vol.FS().OpenFile(vol.ChunkPath(id, chunk), os.O_RDONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	plain := make([]byte, Capacity)
	if _, err := file.ReadAt(plain, 0); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(plain[:len(m)], m) {
		t.Error("the file does not begin with the chunk's bytes")
	}
	if !chunkfile.IsZero(plain[len(m):]) {
		t.Error("bytes behind the length are not zero")
	}
}
