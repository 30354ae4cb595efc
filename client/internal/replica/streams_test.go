package replica

import (
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/proto"
)

const mib = 1 << 20

func TestStreamsChooseByLoadAndStay(t *testing.T) {
	for name, test := range map[string]struct {
		size    int
		offsets []int64 // in reads, which all stay in flight
		pause   time.Duration
		want    []int // reads of each replica that is used, sorted
	}{
		"in order":             {mib, []int64{0, 1, 2, 3, 4, 5}, 0, []int{6}},
		"out of order":         {mib, []int64{7, 0, 2, 1, 5, 3}, 0, []int{6}},
		"into the next span":   {mib, []int64{13, 14, 16, 15, 17}, 0, []int{2, 3}},
		"readers of one range": {mib, []int64{0, 0, 0, 1, 1, 2, 1, 2, 2}, 0, []int{3, 3, 3}},
		"readers of parts":     {mib, []int64{0, 16, 32, 1, 17, 33}, 0, []int{2, 2, 2}},
		"random":               {streamRead, []int64{0, 200, 100}, 0, []int{1, 1, 1}},
		"small":                {4096, []int64{0, 1, 2}, 0, []int{1, 1, 1}},
		"after pauses":         {mib, []int64{0, 1, 2}, time.Minute, []int{1, 1, 1}},
	} {
		synctest.Test(t, func(t *testing.T) {
			h, reads := newHealth(), map[proto.NodeID]int{}
			for _, at := range test.offsets {
				node := h.orderFor(chunk, at*int64(test.size), test.size)[0].Node
				h.begin(node)
				reads[node]++
				time.Sleep(test.pause)
			}
			if got := slices.Sorted(maps.Values(reads)); !slices.Equal(got, test.want) {
				t.Errorf("%s: the replicas got %v reads, want %v", name, got, test.want)
			}
		})
	}
}

func TestStreamLeavesABadReplica(t *testing.T) {
	for name, bad := range map[string]reply{"hangs": {after: time.Hour}, "fails": {err: proto.Unavailable}} {
		synctest.Test(t, func(t *testing.T) {
			r, f := newReader(t, reply{}, bad)
			for k := range int64(6) {
				if _, err := r.Read(t.Context(), chunk, make([]byte, streamRead), k*streamRead); err != nil {
					t.Fatal(err)
				}
			}
			if f.asked[1] != f.asked[0] || slices.Contains(f.asked[2:], f.asked[0]) {
				t.Errorf("the second read %s, and the stream asks %v", name, f.asked)
			}
		})
	}
}

func TestStreamsAreBounded(t *testing.T) {
	h := newHealth()
	for range 2 * maxStreams {
		h.orderFor(chunk, 0, mib)
	}
	if len(h.streams) > maxStreams+1 {
		t.Errorf("%d streams", len(h.streams))
	}
}
