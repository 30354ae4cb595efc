package mirror

import (
	"slices"
	"testing"
	"time"
)

func TestTargetKeepsRecentAndDailyRounds(t *testing.T) {
	const day = 24 * time.Hour
	for _, c := range []struct {
		keep   uint32
		every  time.Duration
		count  int
		oldest string
	}{
		{DefaultKeep, 5 * time.Minute, 59, "mirror-2026-01-12-235500"},
		{1, time.Hour, 1, "mirror-2026-02-10-120000"},
		{3, time.Hour, 5, "mirror-2026-02-08-230000"},
		{100, time.Hour, 125, "mirror-2026-01-12-230000"},
		{3, 2 * day, 3, "mirror-2026-02-06-000000"},
	} {
		var rounds []string
		start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
		for at := time.Duration(0); at <= 40*day+12*time.Hour; at += c.every {
			rounds = append(rounds, newName(nil, roundPrefix, start.Add(at)))
			old := expired(rounds, c.keep)
			if rounds = slices.DeleteFunc(rounds, func(name string) bool { return old[name] }); len(rounds) > int(MostRounds(c.keep)) {
				t.Fatalf("--keep %d leaves %d rounds", c.keep, len(rounds))
			}
		}
		if len(rounds) != c.count || rounds[0] != c.oldest {
			t.Errorf("--keep %d --every %v leaves %d rounds from %s, want %d from %s", c.keep, c.every, len(rounds), rounds[0], c.count, c.oldest)
		}
	}
}
