package snapshot

import (
	"testing"
	"time"

	"github.com/distrifs/distrifs/meta/internal/state"
)

func TestATimeOfDayFollowsTheLocalClock(t *testing.T) {
	for _, c := range [][4]string{
		{"02:30", "Europe/Berlin", "2026-01-10T01:30:00Z", "2026-01-11T01:30:00Z"},
		{"02:30", "Europe/Berlin", "2026-03-28T01:30:00Z", "2026-03-29T01:30:00Z"}, // skipped: 03:30
		{"02:30", "Europe/Berlin", "2026-03-29T01:30:00Z", "2026-03-30T00:30:00Z"},
		{"02:30", "Europe/Berlin", "2026-10-25T00:30:00Z", "2026-10-26T01:30:00Z"}, // twice: the first
		{"02:30", "America/New_York", "2026-03-08T07:30:00Z", "2026-03-09T06:30:00Z"},
		{"01:30", "America/New_York", "2026-11-01T05:30:00Z", "2026-11-02T06:30:00Z"},
		{"00:00", "Pacific/Kiritimati", "2026-06-01T10:00:00Z", "2026-06-02T10:00:00Z"},
		{"23:59", "Pacific/Honolulu", "2026-06-01T09:59:00Z", "2026-06-02T09:59:00Z"},
	} {
		rule, err := WithTimeOfDay(state.SetSchedule{Seconds: 86400}, c[0], c[1])
		start, _ := time.Parse(time.RFC3339, c[2])
		end, _ := time.Parse(time.RFC3339, c[3])
		if err != nil || timeOfDay(rule) != c[0] {
			t.Fatalf("%v: %+v, %v", c, rule, err)
		}
		for at := start; at.Before(end); at = at.Add(time.Hour - time.Second) {
			if got, err := intervalOf(rule, at); err != nil || !got.start.Equal(start) || !got.end.Equal(end) {
				t.Errorf("%v at %v: from %v to %v, %v", c, at, got.start.UTC(), got.end.UTC(), err)
			}
		}
	}
}

func TestInvalidTimesOfDay(t *testing.T) {
	for _, c := range [][2]string{{"24:00", "UTC"}, {"", "UTC"}, {"02:30", ""}, {"02:30", "Local"}, {"02:30", "Mars"}, {"02:30", "../UTC"}} {
		if rule, err := WithTimeOfDay(state.SetSchedule{Seconds: 86400}, c[0], c[1]); err == nil {
			t.Errorf("%q gives %+v", c, rule)
		}
	}
	if rule, err := WithTimeOfDay(state.SetSchedule{Seconds: 3600}, "02:30", "UTC"); err == nil {
		t.Errorf("an hourly rule: %+v", rule)
	}
}
