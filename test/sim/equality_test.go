package sim

import (
	"errors"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
	equal "github.com/distrifs/distrifs/test/internal/replicas"
)

// A block with other bytes and the right checksum passes every read, but not the final comparison.
func TestComparisonFindsABlockWithAnEqualChecksum(t *testing.T) {
	for name, policy := range map[string]proto.Policy{"replica": {Replicas: 3}, "shard": {Data: 2, Parity: 2}} {
		t.Run(name, func(t *testing.T) {
			stage(t, func(s *scene) {
				a, err := s.c.newArchive(s.c.mounts[0], rand.New(rand.NewPCG(1, 1)), policy, 1)
				s.must(err)
				s.must(second(a.awaitPolicy(s.c.mounts[0])))
				time.Sleep(time.Minute) // until the replicas of a coded chunk are deleted
				s.must(s.c.compareReplicas())
				s.replaceBlock(a.files[0].data[:pageSize], pagePattern(1, 0, pageSize))
				if err := s.c.compareReplicas(); !errors.Is(err, equal.ErrDiffer) {
					t.Errorf("the comparison returned %v", err)
				}
			})
		})
	}
}

// replaceBlock changes the first block of one chunk file that begins with old.
func (s *scene) replaceBlock(old, block []byte) {
	for _, m := range s.c.chunks {
		for _, name := range chunkFiles(m.disk, "/disk") {
			f, err := m.disk.OpenFile(name, os.O_RDWR, 0)
			s.must(err)
			defer f.Close()
			first := make([]byte, len(old))
			if s.must(second(f.ReadAt(first, 0))); string(first) == string(old) {
				s.must(second(f.WriteAt(block, 0)))
				return
			}
		}
	}
	s.Fatal("no chunk file begins with the block")
}
