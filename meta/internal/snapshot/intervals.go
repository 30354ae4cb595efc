package snapshot

import (
	"fmt"
	"time"
	_ "time/tzdata" // for a master in a container, which may have no zone files

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

const (
	day         = 24 * time.Hour
	daySeconds  = int64(day / time.Second)
	clockLayout = "15:04"
)

// WithTimeOfDay returns a rule whose intervals begin at a time, such as "02:30", in a zone.
func WithTimeOfDay(rule state.SetSchedule, at, zone string) (state.SetSchedule, error) {
	clock, err := time.Parse(clockLayout, at)
	if err != nil {
		return rule, proto.E(proto.Invalid, "", "", fmt.Sprintf("%.40q is not a time of day, such as 02:30", at))
	}
	if rule.Every()%day != 0 {
		return rule, proto.E(proto.Invalid, "", "", "a time of day needs an interval of whole days, such as 1d or 7d")
	}
	if _, err := time.LoadLocation(zone); err != nil || zone == "" || zone == "Local" || len(zone) > state.MaxZoneName {
		return rule, proto.E(proto.Invalid, "", "", fmt.Sprintf("%.80q is not a time zone, such as Europe/Berlin or UTC", zone))
	}
	rule.Minute, rule.Zone = uint32(clock.Hour()*60+clock.Minute()), zone
	return rule, nil
}

// timeOfDay returns "" for a rule without one.
func timeOfDay(rule state.SetSchedule) string {
	if rule.Zone == "" {
		return ""
	}
	return time.Unix(int64(rule.Minute)*60, 0).UTC().Format(clockLayout)
}

// interval is the time in which a rule takes one snapshot.
type interval struct{ start, end time.Time }

func (i interval) contains(t time.Time) bool { return !t.Before(i.start) && t.Before(i.end) }

// intervalOf returns the interval that a time lies in. If this master does not know the rule's
// zone, it returns that of UTC with an error.
func intervalOf(rule state.SetSchedule, t time.Time) (interval, error) {
	every := int64(rule.Seconds)
	start := t.Unix() - t.Unix()%every
	if rule.Zone == "" {
		return interval{time.Unix(start, 0), time.Unix(start+every, 0)}, nil
	}
	zone, err := time.LoadLocation(rule.Zone)
	if err != nil {
		zone, err = time.UTC, fmt.Errorf("this master does not know the time zone %q, and uses UTC", rule.Zone)
	}
	clock := start + every + int64(rule.Minute)*60
	for whenClocksShow(clock, zone).After(t) {
		clock -= every
	}
	return interval{whenClocksShow(clock, zone), whenClocksShow(clock+every, zone)}, err
}

// whenClocksShow returns the instant of a local time, given in seconds since 1970. Of a time that
// occurs twice it is the first, and for one that is skipped it is as if the clocks had not changed.
// time.Date promises neither.
func whenClocksShow(clock int64, zone *time.Location) time.Time {
	offsetAt := func(unix int64) int64 {
		_, offset := time.Unix(unix, 0).In(zone).Zone()
		return int64(offset)
	}
	before, after := offsetAt(clock-daySeconds), offsetAt(clock+daySeconds)
	if offsetAt(clock-before) != before && offsetAt(clock-after) == after {
		return time.Unix(clock-after, 0)
	}
	return time.Unix(clock-before, 0)
}
