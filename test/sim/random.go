package sim

import (
	"math/rand/v2"
	"time"
)

// fork derives a source for another goroutine, so that scheduling does not change what it draws.
func fork(random *rand.Rand) *rand.Rand { return rand.New(rand.NewPCG(random.Uint64(), 0)) }

func oneOf[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

func coin(random *rand.Rand) bool { return random.IntN(2) == 0 }

func upTo(random *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(random.Int64N(int64(limit)))
}

// someOf returns up to count of the choices, in random order.
func someOf[T any](random *rand.Rand, count int, choices []T) (some []T) {
	for _, i := range random.Perm(len(choices))[:min(count, len(choices))] {
		some = append(some, choices[i])
	}
	return some
}
