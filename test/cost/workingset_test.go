package cost

import (
	"fmt"
	"testing"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/internal/expect"
	"github.com/distrifs/distrifs/test/memcluster"
)

// A mount with this much memory keeps so many leases.
const littleMemory, fewLeases = 64 << 20, 8192

// emptyFiles creates files in directories of 200, and returns their paths.
func emptyFiles(t *testing.T, c *client.Client, top string, n int) (names []string) {
	for i := range n {
		dir := fmt.Sprint(top, "/", i/200)
		if i%200 == 0 {
			expect.NoError(t, c.MkdirAll(t.Context(), dir, 0o755))
		}
		names = append(names, fmt.Sprint(dir, "/", i))
		writeFile(t, c, names[i], nil)
	}
	return names
}

// scanner counts the files that are still under the lease of its previous pass.
type scanner map[string]any

func (s scanner) hits(t *testing.T, c *client.Client, names []string) (hits int) {
	for i, name := range names {
		attr, err := c.Stat(t.Context(), name)
		expect.NoError(t, err)
		lease := client.LeaseOf(&attr)
		if lease != nil && lease == s[name] {
			hits++
		}
		if s[name] = lease; i%100 == 0 {
			settle()
		}
	}
	return hits
}

func TestWorkingSetAboveTheLimitMostlyHits(t *testing.T) {
	testsize.Long(t)
	run(t, func(t *testing.T, c *cluster) {
		maker, err := client.Dial(t.Context(), memcluster.MasterAddress, c.options())
		expect.NoError(t, err)
		large, next := emptyFiles(t, maker, "/large", fewLeases+fewLeases/7), emptyFiles(t, maker, "/next", fewLeases*3/4)
		expect.NoError(t, maker.Close())
		m, s := c.mount(func(o *client.Options) { o.MemoryLimit = littleMemory }), scanner{}
		want := func(what string, names []string, warmUps, percent int) {
			for range warmUps {
				s.hits(t, m, names)
			}
			got := 100 * s.hits(t, m, names) / len(names)
			if t.Logf("%s: %d%% hit", what, got); got < percent {
				t.Errorf("want at least %d%%", percent)
			}
		}
		want("a set that is too large", large, 2, 50)
		want("the next set, which fits", next, 1, 90)
	})
}
