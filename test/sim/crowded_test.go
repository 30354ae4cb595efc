package sim

import (
	"math/rand/v2"
	"testing"

	"github.com/distrifs/distrifs/internal/testsize"
)

func TestNearlyFullClusterPausesCopies(t *testing.T) {
	testsize.Long(t)
	for seed := range uint64(4) {
		stage(t, func(s *scene) {
			paused, err := s.c.checkReserve(s.mount(), rand.New(rand.NewPCG(seed, 0)))
			if s.must(err); paused == 0 {
				t.Errorf("seed %d: nothing was paused", seed)
			}
		})
	}
}
