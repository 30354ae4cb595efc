package chunk

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// BenchmarkTinyFile compares the formats for replicas of 100 bytes, on the disk of $TMPDIR.
func BenchmarkTinyFile(b *testing.B) {
	data := bytes.Repeat([]byte("x"), 100)
	dst, sums := make([]byte, len(data)), make([]uint32, 1)
	put := func(s *Store, n int, off int) error { return write(s, testChunk(n), 1, uint64(off), data, true) }
	get := func(s *Store, n int) error {
		_, err := s.Read(testChunk(n), 1, 0, dst, sums)
		return err
	}
	appendAndSync := func(records int) func(s *Store, i int) error {
		return func(s *Store, i int) error {
			if err := put(s, i/records, i%records*len(data)); err != nil {
				return err
			}
			return s.Sync(testChunk(i/records), 1)
		}
	}
	for _, c := range []struct {
		name     string
		existing int
		open     int // StoreOptions.OpenChunks
		op       func(s *Store, i int) error
	}{
		{"create", 0, 0, func(s *Store, i int) error { return put(s, i, 0) }},
		{"create-and-grow", 0, 0, func(s *Store, i int) error {
			if err := put(s, i, 0); err != nil {
				return err
			}
			return put(s, i, blockSize)
		}},
		{"overwrite", 1, 0, func(s *Store, _ int) error { return put(s, 0, 0) }},
		{"read", 1, 0, func(s *Store, _ int) error { return get(s, 0) }},
		{"open-and-read", 64, 4, func(s *Store, i int) error { return get(s, i%64) }},
		{"append-fsync-40", 0, 0, appendAndSync(40)},
		{"append-fsync-500", 0, 0, appendAndSync(500)},
	} {
		for _, level := range []proto.FeatureLevel{proto.FeatureLevel5, proto.FeatureLevel6} {
			b.Run(fmt.Sprintf("%s/level=%d", c.name, level), func(b *testing.B) {
				o := testOptions(disk.OS, b.TempDir())
				o.OpenChunks = c.open
				s, err := OpenStore(o)
				must(b, err)
				defer s.Close()
				s.learnLevel(level)
				must(b, s.join(testCluster, 1, proto.DefaultChunkSize, 1))
				for n := range c.existing {
					must(b, put(s, n, 0))
				}
				for i := 0; b.Loop(); i++ {
					if err := c.op(s, i); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}
