package state

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
)

func (f *fixture) planEviction(e Eviction) []TrashID {
	frozen := f.State.Snapshot()
	defer frozen.Release()
	return PlanEviction(frozen, e)
}

func storedOn(node proto.NodeID) func([]proto.NodeID, uint64, uint64) uint64 {
	return func(holders []proto.NodeID, bytes, parts uint64) uint64 {
		if slices.Contains(holders, node) {
			return bytes / parts
		}
		return 0
	}
}

// disturb sometimes changes what is around the trash.
func (m *trashModel) disturb() {
	switch n := m.random.IntN(40); {
	case n == 0:
		m.outage()
	case n == 1:
		m.fillTotal()
	case n < 4 && m.level >= 16:
		m.dissolve()
	case n < 8:
		m.Apply(0, &MakeVolume{Directory: m.pick(true)})
	case n < 16:
		m.addChunk(m.pick(false))
	}
}

func (m *trashModel) drop(ids []TrashID) Result {
	m.entries = slices.DeleteFunc(m.entries, func(e modelEntry) bool { return slices.Contains(ids, e.TrashID) })
	return m.ok(&DropTrash{Entries: ids})
}

// outage asks for room to repair some chunks. The trash must free enough if a purge would, or stay.
func (m *trashModel) outage() {
	purge, chunks := &DropTrash{}, 1+m.random.IntN(3)
	for _, e := range m.entries {
		purge.Entries = append(purge.Entries, e.TrashID)
	}
	most, need := len(reload(m.t, m.State).Apply(0, purge).Freed), uint64(chunks)*testChunk
	ids := m.planEviction(Eviction{Need: need, Take: need, Gain: storedOn(1)})
	if freed := len(m.drop(ids).Freed); most < chunks && len(ids) > 0 || most >= chunks && freed < chunks {
		m.t.Fatalf("for %d chunks, %v went and freed %d of %d", chunks, ids, freed, most)
	}
}

// fillTotal asks for exactly what df counts as free.
func (m *trashModel) fillTotal() {
	total := Account{Scope: ScopeTotal}
	before, free := m.Usage(total).Bytes, m.Retained(0).Evictable()
	if ids := m.planEviction(Eviction{Need: free + 1, Take: 1}); ids != nil {
		m.t.Fatalf("%v would go in vain", ids)
	}
	m.drop(m.planEviction(Eviction{Need: free, Take: free}))
	if freed := before - m.Usage(total).Bytes; freed != free {
		m.t.Fatalf("the trash freed %d bytes, and promised %d", freed, free)
	}
}

// dissolve must change the setting of no volume, whether live or only a queue of the trash.
func (m *trashModel) dissolve() {
	settings := func() map[uint32]TrashSetting {
		all := map[uint32]TrashSetting{}
		for id := range m.volumes.length {
			all[id], _ = m.TrashSetting(id)
		}
		return all
	}
	volume := m.attr(m.pick(true)).Volume
	m.ok(&SetTrash{volume, TrashSetting{Keep: time.Duration(1+m.random.IntN(3)) * time.Hour}})
	before := settings()
	m.Apply(0, &DissolveVolume{Volume: volume})
	if after := settings(); !maps.Equal(after, before) {
		m.t.Fatalf("dissolving %d changed the settings from %v to %v", volume, before, after)
	}
}

func TestReflinkedCopiesGiveWayOnlyTogether(t *testing.T) {
	f := atLevel13(t)
	f.ok(&SetTrash{TrashSetting: TrashSetting{Keep: time.Hour}})
	f.make(root, top, "empty", typeFile)
	f.remove(top, "empty")
	from, to := f.dataFile(top, "file", testChunk), f.make(root, top, "copy", typeFile)
	f.ok(&CopyChunks{Header: f.header(root), From: from, To: to, Count: 1, Size: testChunk, FromChange: f.attr(from).Change})
	want := func(need uint64, want ...TrashID) {
		t.Helper()
		f.reapOrphans()
		if got := f.planEviction(Eviction{Need: need, Take: 1, Gain: storedOn(1)}); !slices.Equal(got, want) {
			t.Errorf("%v gives way to %d bytes, want %v", got, need, want)
		}
	}
	first := f.trashName(root, top, "file")
	want(1)
	want(testChunk, first, f.trashName(root, top, "copy"))
	want(testChunk + 1)
}

func TestNestedVolumesKeepTheTrashOfADissolvedOne(t *testing.T) {
	for level, want := range map[proto.FeatureLevel]time.Duration{15: 0, 16: time.Hour} {
		f := newFixture(t)
		f.ok(&RaiseFeatureLevel{Level: level})
		dir, outer := f.volumeAt(top, "home")
		_, inner := f.volumeAt(dir, "ana")
		f.ok(&SetTrash{outer, TrashSetting{Keep: time.Hour}})
		f.ok(&DissolveVolume{Volume: outer})
		if got, _ := reload(t, f.State).TrashSetting(inner); got.Keep != want {
			t.Errorf("at level %d it keeps files for %v, want %v", level, got.Keep, want)
		}
	}
}
