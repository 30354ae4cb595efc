package window

import (
	"slices"
	"testing"
)

func TestNext(t *testing.T) {
	for _, tc := range []struct {
		window Doubling[uint8]
		want   []uint8
	}{
		{Doubling[uint8]{1, 8}, []uint8{1, 2, 4, 8, 8}},
		{Doubling[uint8]{3, 13}, []uint8{3, 6, 12, 13, 13}},
		{Doubling[uint8]{4, 2}, []uint8{2, 2}},
		{Doubling[uint8]{64, 255}, []uint8{64, 128, 255, 255}}, // doubling must not overflow
	} {
		var got []uint8
		for size := uint8(0); len(got) < len(tc.want); got = append(got, size) {
			size = tc.window.Next(size)
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("%+v grows as %v, want %v", tc.window, got, tc.want)
		}
	}
}
