package workload

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Groups of workloads. The first seven do not overlap.
const (
	Data        = "data"
	Metadata    = "metadata"
	Programs    = "programs"
	Shared      = "shared"
	Everyday    = "everyday"
	Trees       = "trees"
	Databases   = "databases"
	Scaling     = "scaling"      // measured with two and with ManyMounts mounts
	DirectWrite = "direct-write" // writes with O_DIRECT
)

// MinSize is the smallest Config.Size: the sequential jobs write half of it in blocks of 1 MiB.
const MinSize = 2 << 20

// Config sets the amount of work.
type Config struct {
	Duration time.Duration // of the workloads that run for a fixed time, and of the pause before a repeat
	Size     int64         // of the largest file; the numbers of small files are proportional
}

// scaled converts a count for a Size of 1 GiB to this Size.
func (c Config) scaled(n int) int { return max(1, int(int64(n)*(c.Size>>20)>>10)) }

// Workload measures one figure.
type Workload struct {
	Name   string
	Unit   string
	Groups []string
	Mounts int   // how many it uses
	Cold   bool  // it must start with empty caches
	Bytes  int64 // roughly the size of its files

	files   string // workloads with the same value use the same files; empty: its own
	program string // must be installed
	prepare func(ctx context.Context, dir string) error
	run     func(ctx context.Context, dirs []string) (Result, error)
}

// Result is one measurement.
type Result struct {
	Value float64 `json:"value"`
	// Latency percentiles in microseconds, for fio workloads.
	P50 float64 `json:"p50_us,omitempty"`
	P99 float64 `json:"p99_us,omitempty"`
	// The slowest mount's fraction of all operations, if the mounts do the same work.
	SlowestShare float64 `json:"slowest_share,omitempty"`
}

// All returns the workloads in the order in which they must run.
func All(c Config) []*Workload {
	return slices.Concat(fioWorkloads(c), metadataWorkloads(c), programWorkloads(c), sharedWorkloads(c))
}

// In reports whether the workload belongs to a group.
func (w *Workload) In(group string) bool { return slices.Contains(w.Groups, group) }

// LowerIsBetter reports whether the figure is a time and not a rate.
func (w *Workload) LowerIsBetter() bool { return w.Unit == "s" }

// Select returns the workloads that match a comma-separated list of groups and name prefixes, or
// all of them if the list is empty.
func Select(all []*Workload, only string) ([]*Workload, error) {
	selected := map[*Workload]bool{}
	for term := range strings.SplitSeq(only, ",") {
		term = strings.TrimSpace(term)
		if term == "" && len(selected) > 0 {
			continue
		}
		found := false
		for _, w := range all {
			if w.In(term) || strings.HasPrefix(w.Name, term) {
				selected[w], found = true, true
			}
		}
		if !found {
			groups := slices.DeleteFunc([]string{Data, Metadata, Programs, Shared, Everyday, Trees, Databases, Scaling, DirectWrite}, func(group string) bool {
				return !slices.ContainsFunc(all, func(w *Workload) bool { return w.In(group) })
			})
			example, _, _ := strings.Cut(all[0].Name, "_")
			return nil, fmt.Errorf("no workload matches %q: expected the start of a name, such as %s, or one of the groups %s",
				term, example, strings.Join(groups, ", "))
		}
	}
	return slices.DeleteFunc(slices.Clone(all), func(w *Workload) bool { return !selected[w] }), nil
}

// Measure runs the workload once in the first w.Mounts of dirs. It calls ready between the untimed
// preparation and the measurement; that is where the caller empties the caches if w.Cold is set.
func (w *Workload) Measure(ctx context.Context, dirs []string, ready func() error) (result Result, err error) {
	if w.prepare != nil {
		err = w.prepare(ctx, dirs[0])
	}
	if err == nil {
		err = ready()
	}
	if err == nil {
		result, err = w.run(ctx, dirs[:w.Mounts])
	}
	if err = cmp.Or(context.Cause(ctx), err); err != nil {
		return Result{}, err
	}
	return result, nil
}
