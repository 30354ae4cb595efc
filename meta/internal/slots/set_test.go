package slots

import (
	"slices"
	"testing"
)

func TestSet(t *testing.T) {
	var s Set
	for _, n := range []uint32{1000, 0, 63, 64, 64, 70} {
		s.Put(n, true)
	}
	s.Put(70, false)
	s.Put(5000, false)
	want := []uint32{0, 63, 64, 1000}
	if got := slices.Collect(s.All()); !slices.Equal(got, want) || s.Len() != len(want) {
		t.Errorf("%d members: %v", s.Len(), got)
	}
	for n := range uint32(1100) {
		i, has := slices.BinarySearch(want, n)
		if next, ok := s.From(n); s.Has(n) != has || ok != (i < len(want)) || ok && next != want[i] {
			t.Errorf("at %d: member %v, next %d, %v", n, s.Has(n), next, ok)
		}
	}
	if s.Clear(); s.Len() != 0 || s.Has(64) {
		t.Error("Clear leaves members")
	}
}
