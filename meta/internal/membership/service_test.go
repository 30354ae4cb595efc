package membership

import "testing"

func TestLargeStatesAreComparedSeldom(t *testing.T) {
	const billionFiles = 106 << 30
	for _, c := range []struct {
		size, intervals int64
		records         uint64
		due             bool
	}{
		{0, 1, 1, true},
		{64 << 20, 1, 1, true},
		{64 << 20, 100, 0, false},
		{billionFiles, 106, 1 << 30, false},
		{billionFiles, 107, 1 << 20, true},
		{billionFiles, 10_000, 10_000, false}, // the scrub's progress in an idle cluster
	} {
		if auditDue(c.size, c.intervals, c.records) != c.due {
			t.Errorf("wrong answer for %+v", c)
		}
	}
}
