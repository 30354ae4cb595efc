package blockset

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestPartialEditsEqualWholeOnes(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 20000 {
		span := []uint64{20, 300, 3000}[random.IntN(3)] // the last needs varints of two bytes
		someRun := func() Run {
			start := random.Uint64N(span)
			return Run{start, start + random.Uint64N(1+span/uint64(5+random.IntN(50)))}
		}
		someSet := func() (s Set) {
			for range random.IntN(16) {
				s = s.Add(someRun())
			}
			return s
		}
		set, r := someSet(), someRun()
		part := someSet().Inside(r)
		want := set.Without(r).Union(part)
		if got := set.Patched(r, part); !slices.Equal(got, want) {
			t.Fatalf("%v patched in %v with %v: %v, want %v", set, r, part, got, want)
		}
		x := Cut(set.Encode(nil), r)
		runs := x.Runs.Without(r).Union(part)
		if !bytes.Equal(x.Paste(nil, runs), want.Encode(nil)) || !slices.Equal(x.Whole(runs), want) {
			t.Fatalf("%v cut at %v and pasted with %v: %v, want %v", set, r, part, x.Whole(runs), want)
		}
	}
}
