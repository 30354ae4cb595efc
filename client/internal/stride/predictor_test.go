package stride

import (
	"testing"

	"github.com/distrifs/distrifs/internal/byterange"
)

func TestPredictions(t *testing.T) {
	const chunk, many = 1000, byterange.MaxStripes
	for name, test := range map[string]struct {
		offsets []uint64 // of writes of 10 bytes; the last is predicted
		want    [4]uint64
	}{
		"the first write":        {[]uint64{1200}, [4]uint64{1200, 800, 0, 1}},
		"sequential":             {[]uint64{100, 110, 120}, [4]uint64{100, 900, 0, 1}},
		"backwards":              {[]uint64{120, 110, 100}, [4]uint64{0, 130, 0, 1}},
		"random within a region": {[]uint64{300, 100, 490, 200}, [4]uint64{100, 400, 0, 1}},
		"across two chunks":      {[]uint64{995}, [4]uint64{995, 1005, 0, 1}},
		"stripes":                {[]uint64{7, 37, 67}, [4]uint64{67, 10, 30, many}},
		"stripes in pieces":      {[]uint64{0, 10, 50, 60, 100, 110}, [4]uint64{100, 20, 50, many}},
		"stripes once more":      {[]uint64{7, 37, 67, 97, 7}, [4]uint64{7, 10, 30, many}},
		"stripes backwards":      {[]uint64{127, 97, 67}, [4]uint64{7, 10, 30, 3}},
		"between the stripes":    {[]uint64{7, 37, 67, 20}, [4]uint64{7, 70, 0, 1}},
		"before the first":       {[]uint64{25, 55, 85, 0}, [4]uint64{0, 95, 0, 1}},
	} {
		var p Predictor
		var got byterange.Stripes
		for _, off := range test.offsets {
			w := byterange.Range{Start: off, End: off + 10}
			got = p.Predict(w, chunk)
			p.Add(w)
		}
		if [4]uint64{got.Start, got.Length, got.Stride, got.Count} != test.want {
			t.Errorf("%s: got %+v, want %v", name, got, test.want)
		}
	}
}
