package state

import (
	"cmp"
	"slices"
	"time"

	"github.com/distrifs/distrifs/proto"
)

// The log holds only the rules of snapshot schedules. What is due follows from the snapshots.
//
// Section 41 of a checkpoint has the payloads of SetSchedule, in order of volumes and intervals,
// without times of day. Section 72, from feature level 13 on, repeats the rules that have one, with
// it.
const (
	OpSetSchedule      Op = 101
	OpSetTimedSchedule Op = 175

	sectionSchedules      uint8 = 41
	sectionTimedSchedules uint8 = 72
)

// Limits of schedules.
const (
	MaxSchedules       = 1 << 16
	MaxVolumeSchedules = 8
	MaxZoneName        = 64 // bytes
)

// Every returns the interval.
func (c *SetSchedule) Every() time.Duration { return time.Duration(c.Seconds) * time.Second }

func compareSchedules(a, b SetSchedule) int {
	return cmp.Or(cmp.Compare(a.Volume, b.Volume), cmp.Compare(a.Seconds, b.Seconds))
}

// SetSchedule adds the rule of a volume for one interval or replaces it, and is also such a rule.
// NotFound: the volume, or the rule to remove, does not exist. NoSpace: a limit is reached.
type SetSchedule struct {
	Volume  uint32
	Seconds uint32 // not 0
	Keep    uint32 // 0 removes the rule

	// With a zone, the interval is of whole days, which begin at this minute of the day there.
	Minute uint32
	Zone   string
}

func (c *SetSchedule) Op() Op {
	if c.Zone != "" {
		return OpSetTimedSchedule
	}
	return OpSetSchedule
}

func (c *SetSchedule) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *SetSchedule) fields(f codec) codec {
	if f = f.u32(&c.Volume).u32(&c.Seconds).u32(&c.Keep); f.op != OpSetTimedSchedule {
		return f
	}
	f = f.u32(&c.Minute).atMost(MaxZoneName).text(&c.Zone)
	return f.require(c.Zone != "" && c.Minute < 24*60 && c.Every()%(24*time.Hour) == 0)
}

// untimed returns the rule without its time of day.
func (c *SetSchedule) untimed() *SetSchedule {
	return &SetSchedule{Volume: c.Volume, Seconds: c.Seconds, Keep: c.Keep}
}

// apply replaces the slice, because checkpoints and readers share it.
func (c *SetSchedule) apply(s *State) Result {
	i, found := slices.BinarySearchFunc(s.schedules, *c, compareSchedules)
	switch {
	case c.Seconds == 0:
		return Result{Kind: proto.Invalid}
	case !s.volumes.isLive(c.Volume) || !found && c.Keep == 0:
		return Result{Kind: proto.NotFound}
	case !found && (len(s.schedules) >= MaxSchedules || len(s.SchedulesOf(c.Volume)) >= MaxVolumeSchedules):
		return Result{Kind: proto.NoSpace}
	}
	var rule []SetSchedule
	if c.Keep > 0 {
		rule = append(rule, *c)
	}
	rest := s.schedules[i:]
	if found {
		rest = rest[1:]
	}
	s.schedules = slices.Concat(s.schedules[:i], rule, rest)
	return Result{}
}

// Schedules returns all rules, in order of volumes and intervals. The caller may keep the slice,
// but must not change it.
func (s *State) Schedules() []SetSchedule { return s.schedules }

// SchedulesOf is Schedules for one volume.
func (s *State) SchedulesOf(volume uint32) []SetSchedule {
	first, _ := slices.BinarySearchFunc(s.schedules, SetSchedule{Volume: volume}, compareSchedules)
	end := first
	for end < len(s.schedules) && s.schedules[end].Volume == volume {
		end++
	}
	return s.schedules[first:end:end]
}

func (t *tables) forgetSchedules(volume uint32) {
	t.schedules = slices.DeleteFunc(slices.Clone(t.schedules), func(c SetSchedule) bool { return c.Volume == volume })
}

func (w *checkpointWriter) schedules(t *tables) {
	w.begin(sectionSchedules)
	for _, c := range t.schedules {
		w.put = c.untimed().Encode(w.put)
		w.next()
	}
}

func (l *loader) loadSchedule() {
	c, n := loadCommand[SetSchedule](l), len(l.schedules)
	inOrder := n == 0 || compareSchedules(l.schedules[n-1], *c) < 0
	fits := n < MaxSchedules && len(l.SchedulesOf(c.Volume)) < MaxVolumeSchedules
	l.check(inOrder && fits && c.Seconds > 0 && c.Keep > 0 && l.volumes.isLive(c.Volume) && l.level >= 10,
		"a schedule out of order or range")
	l.schedules = append(l.schedules, *c)
}

func (w *checkpointWriter) timedSchedules(t *tables) {
	w.begin(sectionTimedSchedules)
	for _, c := range t.schedules {
		if c.Zone != "" {
			w.put = c.Encode(w.put)
			w.next()
		}
	}
}

func (l *loader) loadTimedSchedule() {
	c := loadValue(l, func(f codec, c *SetSchedule) codec {
		f.op = OpSetTimedSchedule
		return c.fields(f)
	})
	i, found := slices.BinarySearchFunc(l.schedules, c, compareSchedules)
	if l.check(found && uint32(i) >= l.last && l.schedules[i] == *c.untimed(), "a time of day out of order, or without its schedule"); found {
		l.schedules[i], l.last = c, uint32(i)+1
	}
}
