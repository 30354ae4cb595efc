package state

import (
	"cmp"
	"slices"
	"time"

	"github.com/distrifs/distrifs/proto"
)

// The payload of Ages, which is also the only record of section 107 of a checkpoint:
//
//	time now, time wall, then four lists of marks: trash, snapshots, tombstones, restores
//	mark: u64 id, time at, flag stamped; in order of ids, at most 8,192 in a list
const (
	OpSetAges Op = 237

	sectionAges uint8 = 107

	// AgesLevel is the feature level from which ages outlast a term.
	AgesLevel = proto.FeatureLevel(16)
)

const (
	maxAgeMarks = 1 << 13
	// Beyond exactMarks, neighboring marks are merged, which lowers an age by at most 1/agePrecision.
	exactMarks   = 1 << 10
	agePrecision = 64
)

// Ages holds lower bounds for the ages of all that expires. It ignores timestamps, which may come
// from a wrong clock. Instead it records when a leader first saw each id, in service time: a clock
// that advances only by what leaders measure. A value is immutable, and as a command replaces the
// logged one.
type Ages struct {
	Now  Time // service time
	Wall Time // the leader's wall clock at Now, only to report a step

	trash, snapshots     ageMarks // a mark also covers the ids since the previous one
	tombstones, restores ageMarks // a mark for each id
}

// ageMark says that an id existed at a service time.
type ageMark struct {
	id      uint64
	at      Time
	stamped bool // it predates the table, so an earlier timestamp counts
}

type ageMarks []ageMark

func (t Time) std() time.Time { return time.Unix(t.Sec, int64(t.Nsec)) }

func timeFrom(t time.Time) Time { return Time{t.Unix(), uint32(t.Nanosecond())} }

// AgesOf returns the ages with which a term begins. Below AgesLevel none are logged, so it has to
// trust the wall clock and the timestamps once. tombstones lists the sessions that have one.
func AgesOf(s *State, wall time.Time, tombstones []proto.SessionID) Ages {
	a := Ages{Now: timeFrom(wall), Wall: timeFrom(wall)}
	if s.ages != nil {
		a = *s.ages
	}
	return a.mark(s, tombstones, s.level < AgesLevel)
}

// After returns the ages after more service time.
func (a Ages) After(elapsed time.Duration) Ages {
	a.Now = timeFrom(a.Now.std().Add(elapsed))
	return a
}

// Observe starts the age of what is new in the state, and forgets what is gone.
func (a Ages) Observe(s *State, tombstones []proto.SessionID) Ages {
	return a.mark(s, tombstones, false)
}

func (a Ages) mark(s *State, tombstones []proto.SessionID, stamped bool) Ages {
	markOf := func(id uint64) ageMark { return ageMark{id, a.Now, stamped} }
	was := a
	a.trash, a.snapshots, a.tombstones, a.restores = nil, nil, nil, nil
	if last, inUse := s.trash.lastSequence(); inUse {
		a.trash = was.trash.with(markOf(last)).thinned(a.Now)
	}
	all, snapshots := was.snapshots, s.Snapshots()
	if n := len(snapshots); n > 0 {
		all = all.with(markOf(uint64(snapshots[n-1].ID)))
	}
	for _, info := range snapshots {
		if n := len(a.snapshots); info.Rule != "" && (n == 0 || a.snapshots[n-1].id < uint64(info.ID)) {
			a.snapshots = append(a.snapshots, all.covering(uint64(info.ID)))
		}
	}
	a.snapshots = a.snapshots.thinned(a.Now)
	for _, id := range slices.Sorted(slices.Values(tombstones))[:min(len(tombstones), maxAgeMarks)] {
		a.tombstones = append(a.tombstones, cmp.Or(was.tombstones.of(uint64(id)), markOf(uint64(id))))
	}
	if id := uint64(s.restore.Epoch); id != 0 {
		a.restores = ageMarks{cmp.Or(was.restores.of(id), markOf(id))}
	}
	return a
}

// covering returns the first mark from an id on, or the zero mark.
func (m ageMarks) covering(id uint64) ageMark {
	i, _ := slices.BinarySearchFunc(m, id, func(k ageMark, id uint64) int { return cmp.Compare(k.id, id) })
	if i == len(m) {
		return ageMark{}
	}
	return m[i]
}

// of returns the mark of an id, or the zero mark.
func (m ageMarks) of(id uint64) ageMark {
	if k := m.covering(id); k.id == id {
		return k
	}
	return ageMark{}
}

// with adds a mark unless its id is covered.
func (m ageMarks) with(k ageMark) ageMarks {
	if k.id == 0 || m.covering(k.id).id != 0 {
		return m
	}
	return append(slices.Clip(m), k)
}

// thinned leaves a number of marks that is logarithmic in the greatest age.
func (m ageMarks) thinned(now Time) ageMarks {
	if len(m) <= exactMarks {
		return m
	}
	kept := ageMarks{m[0]}
	for i := 1; i < len(m)-1; i++ {
		previous, next := kept[len(kept)-1].at.std(), m[i+1].at.std()
		if next.Sub(previous) > now.std().Sub(next)/agePrecision {
			kept = append(kept, m[i])
		}
	}
	return append(kept, m[len(m)-1])
}

func (a Ages) age(k ageMark, stamp time.Time) time.Duration {
	switch {
	case k.id == 0:
		return 0
	case k.stamped && stamp.Before(k.at.std()):
		return a.Now.std().Sub(stamp)
	}
	return a.Now.std().Sub(k.at.std())
}

func (a Ages) ofTrash(r *trashRecord) time.Duration {
	return a.age(a.trash.covering(r.sequence), r.at.time().std())
}

// isPostdated reports whether later entries may count as much older than this one.
func (a Ages) isPostdated(r *trashRecord) bool {
	k := a.trash.covering(r.sequence)
	return k.stamped && r.at.time().std().After(k.at.std())
}

// OfSnapshot returns the age of a scheduled snapshot.
func (a Ages) OfSnapshot(info *SnapshotInfo) time.Duration {
	return a.age(a.snapshots.covering(uint64(info.ID)), info.Time.std())
}

// OfTombstone returns the time since a session expired.
func (a Ages) OfTombstone(t *Tombstone) time.Duration {
	return a.age(a.tombstones.of(uint64(t.Session)), time.Unix(t.At+1, 0)) // At is rounded down
}

// OfRestore returns the time since the last restore from a backup.
func (a Ages) OfRestore(epoch proto.Epoch) time.Duration {
	return a.age(a.restores.of(uint64(epoch)), epoch.RestoredAt())
}

// Empty reports whether nothing has an age.
func (a Ages) Empty() bool {
	return len(a.trash)+len(a.snapshots)+len(a.tombstones)+len(a.restores) == 0
}

func (*Ages) Op() Op                     { return OpSetAges }
func (a *Ages) Encode(dst []byte) []byte { return encode(a, dst) }

func (a *Ages) lists() []*ageMarks {
	return []*ageMarks{&a.trash, &a.snapshots, &a.tombstones, &a.restores}
}

func (f codec) ageMark(k *ageMark) codec { return f.u64(&k.id).time(&k.at).flag(&k.stamped) }

func (a *Ages) fields(f codec) codec {
	f = f.time(&a.Now).time(&a.Wall)
	for _, m := range a.lists() {
		f = listOf(f, (*[]ageMark)(m), 8+12+1, codec.ageMark)
	}
	return f
}

func (a *Ages) valid() bool {
	return !slices.ContainsFunc(a.lists(), func(m *ageMarks) bool {
		return len(*m) > maxAgeMarks || !slices.IsSortedFunc(*m, func(j, k ageMark) int { return cmp.Compare(j.id, k.id) })
	})
}

func (a *Ages) apply(s *State) Result {
	if !a.valid() {
		return Result{Kind: proto.Invalid}
	}
	s.ages = new(*a)
	return Result{}
}

func (w *checkpointWriter) ages(t *tables) {
	w.begin(sectionAges)
	if t.ages != nil {
		w.put = t.ages.Encode(w.put)
	}
}

func (l *loader) loadAges() {
	a := loadCommand[Ages](l)
	l.check(l.ages == nil && a.valid(), "ages out of order or range")
	l.ages = a
}
