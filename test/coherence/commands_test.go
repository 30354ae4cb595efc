package coherence

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/distrifs/distrifs/test/internal/expect"
)

func TestRequestsOfCp(t *testing.T) {
	const files, overhead = 100, 25
	c, _, _, addresses := measured(t)
	local := t.TempDir()
	for i := range files {
		expect.NoError(t, os.WriteFile(filepath.Join(local, fmt.Sprint(i)), []byte("data"), 0o644))
	}
	requests := func() (sum int) {
		counts, err := countsOf("distrifs_master_request_duration_seconds_count", addresses[2])
		expect.NoError(t, err)
		delete(counts, "Release") // batched, and nobody waits for it
		for _, n := range counts {
			sum += n
		}
		return sum
	}
	for _, step := range []struct {
		flags, from, to string
		perFile         int
	}{
		{"-aT", local, ":/new", 5},  // Create, Commit, SetAttr, Lookup and Rename
		{"-aT", local, ":/new", 6},  // and a Lookup of the old file
		{"-auT", local, ":/new", 0}, // all are up to date
		{"-aT", ":/new", ":/copy", 9},
		{"-auT", ":/new", ":/copy", 0},
		{"-aT", ":/new", t.TempDir(), 2},
	} {
		before := requests()
		c.Tool("cp", step.flags, step.from, step.to).Must()
		if spent, limit := requests()-before, step.perFile*files+overhead; spent > limit {
			t.Errorf("cp %s %s %s costs %d requests, want at most %d", step.flags, step.from, step.to, spent, limit)
		}
	}
}
