package blockset

import (
	"bytes"
	"math/bits"
	"math/rand/v2"
	"slices"
	"testing"
)

// fromBits returns the set of a bitmap.
func fromBits(bitmap uint64) (s Set) {
	for bitmap != 0 {
		start := bits.TrailingZeros64(bitmap)
		end := start + bits.TrailingZeros64(^(bitmap >> start))
		s = append(s, Run{uint64(start), uint64(end)})
		bitmap = bitmap >> end << end
	}
	return s
}

func TestOperationsMatchBitmaps(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	bitmap := func() uint64 {
		a, b, c := rnd.Uint64(), rnd.Uint64(), rnd.Uint64()
		return []uint64{0, a, a & b & c, a | b | c}[rnd.IntN(4)] >> 16
	}
	for range 3000 {
		x, y, r, to := bitmap(), bitmap(), Run{rnd.Uint64N(48), rnd.Uint64N(48)}, rnd.Uint64N(16)
		a, b, mask := fromBits(x), fromBits(y), (uint64(1)<<r.End-1)>>r.Start<<r.Start
		decoded, _ := Decode(a.Encode(nil))
		for name, result := range map[string]struct {
			got  Set
			want uint64
		}{
			"Add": {slices.Clone(a).Add(r), x | mask}, "Union": {a.Union(b), x | y},
			"Minus": {a.Minus(b), x &^ y}, "Without": {a.Without(r), x &^ mask},
			"Moved": {a.Moved(r, to), x & mask >> r.Start << to}, "Decode": {decoded, x},
			"the first operand": {a, x}, "the second operand": {b, y},
		} {
			if !slices.Equal(result.got, fromBits(result.want)) {
				t.Fatalf("%s with %v, %v, %v: %v, want %v", name, a, b, r, result.got, fromBits(result.want))
			}
		}
		if int(a.Count()) != bits.OnesCount64(x) || int(a.CountMinus(b)) != bits.OnesCount64(x&^y) {
			t.Fatalf("%v, %v: counts %d, %d", a, b, a.Count(), a.CountMinus(b))
		}
		if mask != 0 && a.Contains(r) != (x&mask == mask) {
			t.Fatalf("%v contains %v: %v", a, r, a.Contains(r))
		}
	}
}

func TestBoundedFillsTheSmallestGaps(t *testing.T) {
	var s Set
	for k := range uint64(MaxRuns + 1) { // gaps of 1 and 997 blocks alternate
		s = s.Add(Run{k/2*1000 + k%2*2, k/2*1000 + k%2*2 + 1})
	}
	if got := s[:MaxRuns].Bounded(); !slices.Equal(got, s[:MaxRuns]) {
		t.Error("a set within the limit changed")
	}
	got := s.Bounded()
	if len(got) > MaxRuns || s.CountMinus(got) != 0 || got.CountMinus(s) != uint64(len(s)-len(got)) {
		t.Errorf("%d runs, %d blocks lost, %d added", len(got), s.CountMinus(got), got.CountMinus(s))
	}
	if _, ok := Decode(s.Encode(nil)); ok {
		t.Error("too many runs were decoded")
	}
}

func TestUsed(t *testing.T) {
	for _, tc := range []struct {
		name                    string
		set                     Set
		size, chunkBlocks, want uint64
	}{
		{"empty", nil, 0, 0, 0},
		{"one hole", nil, 1 << 40, 0, 0},
		{"dense", Set{{0, 2}}, 5000, 16, 0},
		{"sparse", Set{{1, 2}}, 5000, 16, 8},
		{"allocated", Set{{0, 2}}, 5000, 0, 16},
		{"allocated beyond the end", Set{{0, 3}}, 5000, 16, 24},
		{"a chunk without known blocks", nil, 5000, 16, 8},
	} {
		if got := tc.set.Used(tc.size, tc.chunkBlocks); got != tc.want {
			t.Errorf("%s: %d, want %d", tc.name, got, tc.want)
		}
	}
}

func TestEncoding(t *testing.T) {
	golden := []byte{2, 0, 1, 0xab, 0x02, 2}
	if got := (Set{{0, 1}, {300, 302}}).Encode(nil); !bytes.Equal(got, golden) {
		t.Errorf("% x, want % x", got, golden)
	}
	for name, b := range map[string][]byte{
		"nothing": nil, "truncated": golden[:5], "trailing bytes": {0, 0}, "padded": {0x80, 0},
		"an empty run": {1, 1, 0}, "adjacent runs": {2, 0, 1, 0, 1},
		"beyond the limit": Set{{1, Limit + 1}}.Encode(nil),
	} {
		if s, ok := Decode(b); ok {
			t.Errorf("%s: decoded as %v", name, s)
		}
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(Set{}.Encode(nil))
	f.Add(Set{{0, 1}, {300, Limit}}.Encode(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		if s, ok := Decode(b); ok && !bytes.Equal(Set(nil).Union(s).Encode(nil), b) {
			t.Errorf("% x is not the canonical encoding of %v", b, s)
		}
	})
}
