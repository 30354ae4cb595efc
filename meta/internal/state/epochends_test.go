package state

import (
	"slices"
	"testing"

	"github.com/distrifs/distrifs/proto"
)

// nextEpoch begins one after some log records without a command, and returns the position before.
func (f *fixture) nextEpoch(gap uint64) Position {
	f.t.Helper()
	last := HistoryOf(f.State).Now
	if r := f.Apply(f.Applied()+1+gap, &BeginEpoch{Epoch: last.Epoch.Next(7)}); r.Kind != proto.OK || r.Repeated {
		f.t.Fatalf("%+v", r)
	}
	return last
}

func TestEpochsEndAtTheirLastCommand(t *testing.T) {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: 15})
	f.nextEpoch(0)
	if h := HistoryOf(f.State); h.Tracked || len(h.Ends) > 0 {
		t.Errorf("level 15 has positions: %v", h)
	}
	f.Apply(f.Applied()+1, &RaiseFeatureLevel{Level: epochEndsLevel})
	want := []Position{f.nextEpoch(0), f.nextEpoch(3)}
	golden(t, "testdata/checkpoint19-epochends.golden", checkpointOf(t, f.State))
	for _, s := range []*State{f.State, reload(t, f.State)} {
		h := HistoryOf(s)
		if !slices.Equal(h.Ends, want) {
			t.Errorf("the ends are %v, want %v", h.Ends, want)
		}
		for _, end := range want {
			if h.Lost(end) || h.Lost(h.Now) || !h.Lost(Position{end.Epoch, end.Index + 1}) {
				t.Errorf("wrong verdict around %v", end)
			}
		}
	}
}

func TestEpochEndsAreBounded(t *testing.T) {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: epochEndsLevel})
	var last Position
	for range maxEpochEnds + 2 {
		last = f.nextEpoch(0)
	}
	if ends := HistoryOf(reload(t, f.State)).Ends; len(ends) != maxEpochEnds || ends[len(ends)-1] != last {
		t.Errorf("%d ends, the last %v; want %v", len(ends), ends[len(ends)-1], last)
	}
}
