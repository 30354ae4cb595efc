package trash

import (
	"fmt"
	"strings"
	"time"

	"github.com/distrifs/distrifs/cmd/internal/cli"
)

// parseTime reads a time in the past. Without a zone it is in that of now.
func parseTime(text string, now time.Time) (time.Time, error) {
	at, ok := readTime(strings.TrimSpace(text), now)
	switch {
	case !ok || at.Unix() <= 0:
		return at, fmt.Errorf("%.60q is not a time: expected a value such as \"2026-03-14 09:30:00\", 09:30 or 2h", text)
	case at.After(now):
		return at, fmt.Errorf("%s is in the future", at.Format(time.DateTime))
	}
	return at, nil
}

func readTime(text string, now time.Time) (time.Time, bool) {
	if age, err := cli.ParseDuration(strings.TrimSuffix(text, " ago")); err == nil {
		return now.Add(-age), true
	}
	dated := strings.Replace(text, "T", " ", 1)
	for _, candidate := range []string{dated, now.Format(time.DateOnly) + " " + dated} {
		for _, layout := range []string{time.DateTime + "Z07:00", time.DateTime + "Z0700", time.DateTime, "2006-01-02 15:04", time.DateOnly} {
			if at, err := time.ParseInLocation(layout, candidate, now.Location()); err == nil {
				return at, true
			}
		}
	}
	return time.Time{}, false
}
