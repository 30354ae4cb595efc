package meta

import (
	"testing"

	"github.com/distrifs/distrifs/proto/pb"
)

func TestDescendsFrom(t *testing.T) {
	const step, logged = 1 << 20, 5<<20 | 7
	for name, c := range map[string]struct {
		starts []uint64
		want   bool
	}{
		"not stated":           {nil, true},
		"later starts":         {[]uint64{6 * step, 7 * step}, true},
		"lost reply":           {[]uint64{4 * step, logged, 6 * step, 7 * step}, true},
		"copy":                 {[]uint64{5 * step, 6 * step, 7 * step}, false},
		"copy, shortened list": {[]uint64{2 * step, 7 * step}, false},
	} {
		if got := descendsFrom(&pb.RegisterDataNodeRequest{Incarnation: 7 * step, Starts: c.starts}, logged); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}
