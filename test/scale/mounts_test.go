package scale

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

var mountCount = flag.Int("scale.mounts", 100, "mounts at the larger size")

var (
	sharedAppends = newTimedRows("All open, append to and close one file five times", 3)
	mountRows     = []row{sharedAppends.elapsed, sharedAppends.total}
)

const (
	appendsPerMount = 5
	appendRounds    = 3 // each on a new file; the median counts
)

func init() { cluster.Register("append-everywhere", appendEverywhere) }

// BenchmarkMounts measures how real mounts take turns at one file.
func BenchmarkMounts(b *testing.B) {
	if *mountCount < 20 {
		b.Fatal("MOUNTS must be at least 20")
	}
	compare(b, "mounts", *mountCount, mountRows, func(b *testing.B, results *column) { measureMounts(b, results) })
}

func TestMounts(t *testing.T) {
	cluster.NeedsLeases(t)
	results := newColumn(t, 3)
	if measureMounts(t, results); len(results.values) != len(mountRows) {
		t.Errorf("results: %v", results.values)
	}
}

func appendedLine(mount, n int) string { return fmt.Sprintf("mount %d, line %d\n", mount, n) }

// appendEverywhere appends to one file through each of its paths at once.
func appendEverywhere(paths []string) error {
	var group errgroup.Group
	for mount, path := range paths {
		group.Go(func() error {
			for n := range appendsPerMount {
				f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
				if err != nil {
					return err
				}
				_, err = f.WriteString(appendedLine(mount, n))
				if err := errors.Join(err, f.Close()); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return group.Wait()
}

// checkAppends requires every line once, those of each mount in their order, and nothing else.
func checkAppends(text string, mounts int) error {
	next := make([]int, mounts)
	for line := range strings.Lines(text) {
		var mount, n int
		if _, err := fmt.Sscanf(line, "mount %d, line %d", &mount, &n); err != nil || mount < 0 || mount >= mounts || line != appendedLine(mount, next[mount]) {
			return fmt.Errorf("the line %q is out of place", line)
		}
		next[mount]++
	}
	return unless(!slices.ContainsFunc(next, func(n int) bool { return n != appendsPerMount }), "lines by mount: %v", next)
}

func measureMounts(t testing.TB, results *column) {
	c := cluster.Start(t, cluster.Options{Masters: 3, Secure: true, Background: -1})
	for range results.size {
		c.Mount()
	}
	var costs []cost
	for round := range appendRounds {
		name := fmt.Sprint("/log-", round)
		c.Command("/", "touch", c.Mounts[0].Path+name).Must()
		var paths []string
		for _, m := range c.Mounts {
			paths = append(paths, m.Path+name)
		}
		before, err := c.Status()
		expect.NoError(t, err)
		spent, err := costOf(t, c, "append", func() error {
			out, err := c.Job("append-everywhere", paths...).Wait(*stepLimit)
			return unless(err == nil, "%v: %s", err, out)
		})
		if after, err := c.Status(); err == nil {
			t.Logf("%d recalls and %d log records", after.Recalls-before.Recalls, after.LogIndex-before.LogIndex)
		}
		if err == nil {
			err = checkAppends(c.Command("/", "cat", paths[0]).Must(), len(paths))
		}
		if err != nil {
			sharedAppends.record(results, spent, err)
			return
		}
		costs = append(costs, spent)
	}
	slices.SortFunc(costs, func(a, b cost) int { return int(a.elapsed - b.elapsed) })
	sharedAppends.record(results, costs[len(costs)/2], nil)
}
