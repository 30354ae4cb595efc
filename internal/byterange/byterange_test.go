package byterange

import (
	"math"
	"slices"
	"testing"
)

func TestStripesAreClipped(t *testing.T) {
	got := Stripes{Start: 10, Length: 5, Stride: 20, Count: 9}.Within(Range{Start: 32, End: 72})
	if want := (Set{{Start: 32, End: 35}, {Start: 50, End: 55}, {Start: 70, End: 72}}); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func FuzzStripes(f *testing.F) {
	f.Add(uint64(1), uint64(1), uint64(2), uint64(math.MaxUint64))
	f.Add(uint64(Limit-1), uint64(math.MaxUint64), uint64(math.MaxUint64), uint64(3))
	f.Add(uint64(5), uint64(0), uint64(0), uint64(3))
	f.Fuzz(func(t *testing.T, start, length, stride, count uint64) {
		s := Stripes{start, length, stride, count}.Within(Range{End: Limit})
		if len(s) > MaxStripes || !slices.Equal(Decode(Encode(s)), s) {
			t.Errorf("%v is too long, or no valid set", s)
		}
	})
}

func FuzzDecode(f *testing.F) {
	f.Add(uint64(0), uint64(1), uint64(1), uint64(1))
	f.Add(uint64(0), uint64(1), uint64(0), uint64(1))
	f.Add(uint64(1), uint64(math.MaxUint64), uint64(1), uint64(1))
	f.Add(uint64(1), uint64(1), uint64(math.MaxUint64), uint64(1))
	f.Fuzz(func(t *testing.T, a, b, c, d uint64) {
		numbers := []uint64{a, b, c, d}
		s := Decode(numbers)
		if s != nil && (s[1].End > Limit || !slices.Equal(Encode(Set(nil).Add(s[1]).Add(s[0])), numbers)) {
			t.Errorf("%v decodes to %v", numbers, s)
		}
		if Decode(numbers[:3]) != nil {
			t.Error("half a range was accepted")
		}
	})
}
