package trash

import (
	"testing"
	"time"
)

func TestParseTime(t *testing.T) {
	now := time.Date(2026, 3, 14, 12, 0, 0, 0, time.FixedZone("", 3600))
	for text, want := range map[string]string{
		"2026-03-13 09:30:05":       "2026-03-13T09:30:05+01:00",
		"2026-03-13T09:30:05.25Z":   "2026-03-13T09:30:05.25Z",
		"2026-03-13T09:30:05+02:00": "2026-03-13T09:30:05+02:00",
		"2026-03-13 09:30":          "2026-03-13T09:30:00+01:00",
		"2026-03-13":                "2026-03-13T00:00:00+01:00",
		"09:30":                     "2026-03-14T09:30:00+01:00",
		"2h ago":                    "2026-03-14T10:00:00+01:00",
		"1d":                        "2026-03-13T12:00:00+01:00",

		"13:00": "", "": "", "soon": "", "2026-02-30": "", "0001-01-01": "",
	} {
		at, err := parseTime(text, now)
		if got := at.Format(time.RFC3339Nano); (err != nil) != (want == "") || err == nil && got != want {
			t.Errorf("%q is %s, %v; want %q", text, got, err, want)
		}
	}
}
