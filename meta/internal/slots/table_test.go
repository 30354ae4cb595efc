package slots

import (
	"maps"
	"math"
	"testing"
)

func TestTableAgainstAMap(t *testing.T) {
	var table Table[int]
	model := map[uint32]int{}
	for _, base := range []uint32{0, 3*perPage - 10, 1<<31 - 10, math.MaxUint32 - 19} {
		for i := range 20 {
			table.Set(base+uint32(i), i%7)
			model[base+uint32(i)] = i % 7
		}
	}
	if table.Get(perPage) != 0 || table.Get(1<<31) != model[1<<31] || new(Table[int]).Get(5) != 0 {
		t.Error("Get returns a wrong value")
	}
	for _, step := range []uint32{1, 3, 4096, 3 * perPage} {
		for first := range uint32(3) {
			want := maps.Clone(model)
			maps.DeleteFunc(want, func(slot uint32, value int) bool { return value == 0 || slot < first || (slot-first)%step != 0 })
			if got := maps.Collect(table.Every(first, step)); !maps.Equal(got, want) {
				t.Errorf("from %d by %d: %v, want %v", first, step, got, want)
			}
		}
	}
}
