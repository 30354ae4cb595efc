package registry

import (
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Hard disks beside many flash disks are not slow, but one that is alone needs a comparison too.
func TestDisksAreComparedWithThoseOfTheSameLabels(t *testing.T) {
	r := &Registry{opts: Options{Now: time.Now}, nodes: map[proto.NodeID]*node{}}
	servers := []struct {
		label      string
		took, want uint64
	}{
		{"ssd", 100, 100}, {"ssd", 100, 100}, {"ssd", 100, 100}, {"ssd", 200_000, 100}, {"ssd", 100, 100},
		{"hdd", 30_000, 30_000}, {"hdd", 120_000, 30_000}, {"other", 200_000, 100}, {"ssd", 100, 100},
	}
	for i, s := range servers {
		n := &node{id: proto.NodeID(i + 1), alive: true, disks: []*pb.DiskStatus{{LatencyUs: s.took}}}
		n.site.Labels = []string{s.label}
		r.nodes[n.id], r.ordered = n, append(r.ordered, n)
	}
	for i, s := range servers {
		if write, read := r.TypicalLatencies(proto.NodeID(i + 1)); write != s.want || read != 0 {
			t.Errorf("%v is compared with %d and %d", s, write, read)
		}
	}
}
