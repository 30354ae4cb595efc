package store

import (
	"testing"

	"github.com/distrifs/distrifs/meta/internal/state"
)

func TestLimitFor(t *testing.T) {
	for memory, want := range map[int64]Limit{0: NoLimit, 384 << 20: 96 << 20, 1 << 30: 256 << 20, 8 << 30: 3840 << 20} {
		if got := LimitFor(memory); got != want {
			t.Errorf("%d bytes: %d, want %d", memory, got, want)
		}
	}
}

func TestGrowthIsRefusedInStages(t *testing.T) {
	const limit = Limit(1600)
	for _, c := range []struct {
		growth                 state.Growth
		weight, promised, from uint64
	}{
		{state.Grows, 100, 0, 1440},
		{state.Grows, 99, 0, 1600},
		{state.Grows, 99, 600, 1000},
		{state.Completes, 100, 0, 1520},
		{state.Completes, 99, 600, 2000},
		{state.Preserves, 100, 600, 2400},
	} {
		d := state.Demand{Growth: c.growth, Weight: c.weight, MemoryUse: state.MemoryUse{Held: c.from - 1, Promised: c.promised}}
		before := limit.admit(d)
		if d.Held++; before != nil || limit.admit(d) == nil {
			t.Errorf("%+v: %v, and then %v", c, before, limit.admit(d))
		}
	}
	if err := limit.admit(state.Demand{Growth: state.Harmless, Weight: 1 << 40, MemoryUse: state.MemoryUse{Held: 1 << 40}}); err != nil {
		t.Error(err)
	}
}
