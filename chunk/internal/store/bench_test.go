package store_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/cputime"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

var benchSizes = []struct {
	name string
	n    int
}{{"4KiB", 4 << 10}, {"1MiB", 1 << 20}}

// BenchmarkWrite fills chunks of 64 MiB from front to back, again and again.
func BenchmarkWrite(b *testing.B) {
	for _, size := range benchSizes {
		b.Run(size.name, func(b *testing.B) {
			s := BenchStore(b)
			data := RandomBytes(rand.New(rand.NewPCG(1, 1)), size.n)
			sums := SumsOf(0, data)
			b.SetBytes(int64(size.n))
			b.ReportAllocs()
			off := 0
			for i := 0; b.Loop(); i++ {
				Must(b, s.Write(Chunk(off>>26%4), 1, 0, uint64(off&(1<<26-1)), data, sums, true))
				off += size.n
			}
		})
	}
}

// BenchmarkOverwrite writes at random aligned offsets of a chunk that is full.
func BenchmarkOverwrite(b *testing.B) {
	s := BenchStore(b)
	fillChunk(b, s)
	data := RandomBytes(rand.New(rand.NewPCG(1, 1)), 4<<10)
	sums := SumsOf(0, data)
	random := rand.New(rand.NewPCG(5, 5))
	b.SetBytes(4 << 10)
	b.ReportAllocs()
	for b.Loop() {
		Must(b, s.Write(Chunk(0), 1, 0, uint64(random.IntN(1<<14)<<12), data, sums, false))
	}
}

func fillChunk(b *testing.B, s *store.Store) {
	data := RandomBytes(rand.New(rand.NewPCG(1, 1)), 1<<20)
	sums := SumsOf(0, data)
	for off := uint64(0); off < 64<<20; off += 1 << 20 {
		Must(b, s.Write(Chunk(0), 1, 0, off, data, sums, true))
	}
}

func BenchmarkRead(b *testing.B) {
	s := BenchStore(b)
	fillChunk(b, s)
	for _, skew := range []int{0, 100} {
		for _, size := range benchSizes {
			b.Run(fmt.Sprintf("%s/skew=%d", size.name, skew), func(b *testing.B) {
				random := rand.New(rand.NewPCG(2, 2))
				dst, sums := make([]byte, size.n), make([]uint32, size.n/chunkfile.BlockSize+1)
				b.SetBytes(int64(size.n))
				b.ReportAllocs()
				for b.Loop() {
					off := uint64(random.IntN(63<<20)&^4095 + skew)
					if n, err := s.Read(Chunk(0), 1, off, dst, sums); n != size.n || err != nil {
						b.Fatal(n, err)
					}
				}
			})
		}
	}
}

// BenchmarkSmallFile makes a replica of one block, as each small file does.
func BenchmarkSmallFile(b *testing.B) {
	s := BenchStore(b)
	data := RandomBytes(rand.New(rand.NewPCG(1, 1)), 4<<10)
	sums := SumsOf(0, data)
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		Must(b, s.Write(Chunk(i), 1, 0, 0, data, sums, true))
	}
}

// BenchmarkScrub verifies a whole chunk as the scrub does, without its pauses; cpu-s/GiB is
// processor time.
func BenchmarkScrub(b *testing.B) {
	s := BenchStore(b)
	fillChunk(b, s)
	r := s.Replicas().Find(0)
	buffer := make([]byte, replica.VerifyPiece)
	b.SetBytes(64 << 20)
	before := cputime.Process()
	for b.Loop() {
		if found, err := r.Verify(buffer, func(int) bool { return true }); found || err != nil {
			b.Fatal(found, err)
		}
	}
	b.ReportMetric((cputime.Process()-before).Seconds()/float64(b.N)*16, "cpu-s/GiB")
}

// BenchmarkTinyFile measures replicas of 100 bytes, on the disk of $TMPDIR.
func BenchmarkTinyFile(b *testing.B) {
	data := bytes.Repeat([]byte("x"), 100)
	dst, sums := make([]byte, len(data)), make([]uint32, 1)
	put := func(s *store.Store, n int, off int) error { return Write(s, Chunk(n), 1, uint64(off), data, true) }
	get := func(s *store.Store, n int) error {
		_, err := s.Read(Chunk(n), 1, 0, dst, sums)
		return err
	}
	appendAndSync := func(records int) func(s *store.Store, i int) error {
		return func(s *store.Store, i int) error {
			if err := put(s, i/records, i%records*len(data)); err != nil {
				return err
			}
			return s.Sync(Chunk(i/records), 1)
		}
	}
	for _, c := range []struct {
		name     string
		existing int
		open     int // Options.OpenChunks
		op       func(s *store.Store, i int) error
	}{
		{"create", 0, 0, func(s *store.Store, i int) error { return put(s, i, 0) }},
		{"create-and-grow", 0, 0, func(s *store.Store, i int) error {
			if err := put(s, i, 0); err != nil {
				return err
			}
			return put(s, i, chunkfile.BlockSize)
		}},
		{"overwrite", 1, 0, func(s *store.Store, _ int) error { return put(s, 0, 0) }},
		{"read", 1, 0, func(s *store.Store, _ int) error { return get(s, 0) }},
		{"open-and-read", 64, 4, func(s *store.Store, i int) error { return get(s, i%64) }},
		{"append-fsync-40", 0, 0, appendAndSync(40)},
		{"append-fsync-500", 0, 0, appendAndSync(500)},
	} {
		b.Run(c.name, func(b *testing.B) {
			o := DirOptions(disk.OS, b.TempDir())
			o.OpenChunks = c.open
			s, err := store.Open(o)
			Must(b, err)
			defer s.Close()
			s.Identity().LearnLevel(proto.SupportedLevels().Max)
			Must(b, s.Identity().Join(Cluster, 1, proto.DefaultChunkSize, 1))
			for n := range c.existing {
				Must(b, put(s, n, 0))
			}
			for i := 0; b.Loop(); i++ {
				if err := c.op(s, i); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
