package state

import (
	"encoding/hex"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
)

func sampleAges() *Ages {
	return &Ages{
		Now: Time{20, 1}, Wall: Time{30, 2},
		trash: ageMarks{{3, Time{4, 5}, true}, {6, Time{7, 8}, false}}, snapshots: ageMarks{{id: 9}},
		tombstones: ageMarks{{id: 10}}, restores: ageMarks{{id: 11}},
	}
}

func TestGoldenAges(t *testing.T) {
	f, ages := newFixture(t), sampleAges()
	f.want(proto.Invalid, ages)
	f.ok(&RaiseFeatureLevel{Level: AgesLevel})
	f.ok(ages)
	f.want(proto.Invalid, &Ages{trash: ageMarks{{id: 2}, {id: 1}}})
	op, payload := Record(ages)
	golden(t, "testdata/ages.golden", append(hex.AppendEncode(nil, append([]byte{byte(op)}, payload...)), '\n'))
	golden(t, "testdata/checkpoint19-ages.golden", checkpointOf(t, f.State))
	if got := reload(t, f.State).ages; !reflect.DeepEqual(got, ages) {
		t.Errorf("loaded %v, want %v", got, ages)
	}
}

func TestMergedMarksNeverRaiseAnAge(t *testing.T) {
	const count = 5 * exactMarks
	var a Ages
	for id := range uint64(count) {
		a.trash = a.trash.with(ageMark{id: id + 1, at: a.Now}).thinned(a.Now)
		a = a.After(time.Hour)
	}
	for id := range uint64(count) {
		got, want := a.ofTrash(&trashRecord{sequence: id + 1}), time.Duration(count-id)*time.Hour
		if got > want || got < want-want/agePrecision || len(a.trash) > exactMarks {
			t.Fatalf("with %d marks, an age of %v counts as %v", len(a.trash), want, got)
		}
	}
}

func TestAgesOutlastAnUpgradeAndIgnoreTheDateOfARestore(t *testing.T) {
	f := newTrashFixture(t)
	f.make(root, top, "f", typeFile)
	f.trashName(root, top, "f")
	ages := AgesOf(f.State, f.now.std().Add(50*time.Minute), nil)
	f.ok(&RaiseFeatureLevel{Level: AgesLevel})
	f.ok(&ages)
	epoch := f.Config().Epoch + 1<<20 // in 1970
	f.ok(&BeginEpoch{Epoch: epoch})
	f.ok(&Restore{Epoch: epoch})
	ages = AgesOf(reload(t, f.State), f.now.std().AddDate(5, 0, 0), nil)
	for after, want := range map[time.Duration]int{9 * time.Minute: 0, 11 * time.Minute: 1} {
		a := ages.After(after)
		if len(a.DueTrash(f.State)) != want || a.OfRestore(epoch) != after {
			t.Errorf("after %v, %v are due and the restore is %v old", after, a.DueTrash(f.State), a.OfRestore(epoch))
		}
	}
}

// modelClock is the leader's ages in a trashModel, and the true ones.
type modelClock struct {
	ages  *Ages
	real  map[TrashID]time.Duration
	wrong int64 // seconds by which the wall clock is ahead
}

// passTime sometimes steps the wall clock, changes the leader and expires the trash. Exactly the
// entries whose time is really up must go.
func (m *trashModel) passTime() {
	c := &m.clock
	if c.ages == nil {
		c.ages, c.real = new(AgesOf(m.State, m.now.std(), nil)), map[TrashID]time.Duration{}
	}
	if m.random.IntN(10) > 0 {
		return
	}
	const hour, year = 3600, 365 * 24 * 3600
	wrong := []int64{0, 5 * hour, -5 * hour, 3 * year, -3 * year}[m.random.IntN(5)]
	elapsed := time.Duration(m.random.IntN(30)) * time.Minute
	m.now.Sec, c.wrong = m.now.Sec+int64(elapsed.Seconds())+wrong-c.wrong, wrong
	*c.ages = c.ages.Observe(m.State, nil).After(elapsed)
	if m.level >= AgesLevel {
		m.ok(c.ages)
		*c.ages = AgesOf(m.State, m.now.std(), nil)
	}
	isUp := map[TrashID]bool{}
	for _, e := range m.entries {
		setting, _ := m.TrashSetting(m.trash.record(m.trash.find(e.TrashID)).volume)
		c.real[e.TrashID] += elapsed
		isUp[e.TrashID] = c.real[e.TrashID] >= setting.Keep
	}
	for due := m.trash.expired(*c.ages); len(due) > 0; due = m.trash.expired(*c.ages) {
		if slices.ContainsFunc(due, func(id TrashID) bool { return !isUp[id] }) {
			m.t.Fatalf("some of %v expire early: %v", due, c.real)
		}
		m.ok(&DropTrash{Entries: due})
		m.entries = slices.DeleteFunc(m.entries, func(e modelEntry) bool { return slices.Contains(due, e.TrashID) })
	}
	for _, e := range m.entries {
		if isUp[e.TrashID] && m.trash.children[e.Inode] == 0 {
			m.t.Fatalf("%v has not expired after %v", e, c.real[e.TrashID])
		}
	}
}
