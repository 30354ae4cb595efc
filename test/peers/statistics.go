package main

import (
	"math"
	"slices"

	"github.com/distrifs/distrifs/internal/tools/workload"
)

func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// geometricMean returns 0 for no values.
func geometricMean(values []float64) float64 {
	if len(values) == 0 {
		return 0
	}
	sum := 0.0
	for _, v := range values {
		sum += math.Log(v)
	}
	return math.Exp(sum / float64(len(values)))
}

// cell is what a system did in a row over all rounds.
type cell struct {
	workload.Result // medians; zero if any round failed
	rounds          int
	failed, stale   int
}

func (c cell) valid() bool { return c.rounds > 0 && c.failed == 0 }

func (r *results) cell(system, row string) (c cell) {
	var values, p50, p99, shares []float64
	for _, s := range r.Samples {
		if s.System != system || s.Row != row {
			continue
		}
		c.rounds++
		if s.Error != "" {
			c.failed++
		}
		if s.Stale {
			c.stale++
		}
		values, shares = append(values, s.Value), append(shares, s.SlowestShare)
		p50, p99 = append(p50, s.P50), append(p99, s.P99)
	}
	if c.valid() {
		c.Result = workload.Result{Value: median(values), P50: median(p50), P99: median(p99), SlowestShare: median(shares)}
	}
	return c
}

// speed is a cell's figure such that more is better, or 0 if it has none.
func (r *results) speed(system string, w *workload.Workload) float64 {
	value := r.cell(system, w.Name).Value
	if w.LowerIsBetter() && value > 0 {
		return 1 / value
	}
	return value
}

// ratio divides a system's speed in a workload by that of the best peer. It is 0 if either
// has no figure.
func (r *results) ratio(system string, w *workload.Workload) float64 {
	best := 0.0
	for _, peer := range r.Systems {
		if peer.isPeer() {
			best = max(best, r.speed(peer.Name, w))
		}
	}
	if best == 0 {
		return 0
	}
	return r.speed(system, w) / best
}

// mean is the geometric mean of a system's ratios, without the workloads in which it has none.
func (r *results) mean(system string, list []*workload.Workload) float64 {
	var ratios []float64
	for _, w := range list {
		if ratio := r.ratio(system, w); ratio > 0 {
			ratios = append(ratios, ratio)
		}
	}
	return geometricMean(ratios)
}

// singleClient are the groups of the workloads that use one mount.
var singleClient = []string{workload.Data, workload.Metadata, workload.Programs}

// measured returns the workloads of some groups that have samples.
func (r *results) measured(groups ...string) []*workload.Workload {
	return slices.DeleteFunc(allWorkloads(workload.Config{}), func(w *workload.Workload) bool {
		return !slices.ContainsFunc(groups, w.In) || !r.has(w.Name)
	})
}

func (r *results) has(row string) bool {
	return slices.ContainsFunc(r.Samples, func(s sample) bool { return s.Row == row })
}
