package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/distrifs/distrifs/internal/tools/workload"
)

// tasksFor returns what a system runs in a round.
func tasksFor(s *system, list []*workload.Workload) []*workload.Workload {
	return slices.DeleteFunc(slices.Clone(list), func(w *workload.Workload) bool {
		if s.external != nil {
			return w.Mounts > len(s.external)
		}
		return w.Mounts > 2 && !s.ours
	})
}

// orderOf rotates the systems, so that each meets another part of each round.
func orderOf(systems []*system, round, rounds int) []*system {
	n := len(systems)
	first := round * n / min(rounds, n) % n
	return slices.Concat(systems[first:], systems[:first])
}

func checkPrograms(o *options) error {
	programs := []string{"ip", "nsenter", "strace"}
	if o.delay > 0 {
		programs = append(programs, "vde_switch", "wirefilter")
	}
	if o.rate > 0 || o.next != nil {
		programs = append(programs, "tc")
	}
	for _, s := range o.systems {
		programs = append(programs, s.programs...)
	}
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("%s is not installed; run test/deps peers, or select other systems with -systems", program)
		}
	}
	return workload.CheckPrograms(o.workloads)
}

// runner measures, and saves the results after each sample.
type runner struct {
	*options
	results *results
	dir     string
	started time.Time
	round   int // from 1
}

func measureAll(ctx context.Context, o *options, dir string) error {
	if err := checkPrograms(o); err != nil {
		return err
	}
	r := &runner{options: o, results: newResults(o), dir: dir, started: time.Now()}
	if err := r.results.save(o.out); err != nil {
		return err
	}
	fmt.Fprintln(os.Stderr, "Saving the results in", o.out)
	for r.round = 1; r.round <= o.rounds; r.round++ {
		if err := r.measureRound(ctx); err != nil {
			return fmt.Errorf("%w; print the results so far with -render %s", err, o.out)
		}
	}
	r.results.Complete = true
	return r.results.save(o.out)
}

// measureRound runs the systems one after another. Builds of DistriFS differ by less than a machine's
// speed does within a minute, so beside a baseline they take turns in each workload.
func (r *runner) measureRound(ctx context.Context) error {
	var jobs []job
	for _, s := range orderOf(r.systems, r.round-1, r.rounds) {
		jobs = append(jobs, func(endTurn func() bool) error {
			if r.baseline == "" {
				endTurn = func() bool { return true }
			}
			if err := r.measureSystem(ctx, s, endTurn); err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
			return nil
		})
	}
	return takeTurns(jobs)
}

// measureSystem runs one round on a system. If a workload hangs or a server dies, that workload has
// failed, and the rest run on a new cluster.
func (r *runner) measureSystem(ctx context.Context, s *system, endTurn func() bool) error {
	for tasks, first := tasksFor(s, r.workloads), true; len(tasks) > 0; first = false {
		l, err := startLab(ctx, s, r.options, filepath.Join(r.dir, s.name))
		if err == nil && first && s.external == nil && r.kind != kindLink {
			err = r.probe(l)
		}
		for healthy := true; err == nil && healthy && len(tasks) > 0; tasks = tasks[1:] {
			if !endTurn() {
				return l.stop()
			}
			result, failure := r.measure(l, tasks[0])
			if ctx.Err() == nil {
				err = r.record(l, tasks[0].Name, tasks[0].Unit, result, failure)
			}
			healthy = l.ctx.Err() == nil && l.failure.Load() == nil
		}
		if ctx.Err() != nil {
			err = errors.New("interrupted")
		}
		if err = errors.Join(err, l.stop()); err != nil {
			return err
		}
	}
	return nil
}

// probe records the facts that explain the figures.
func (r *runner) probe(l *lab) error {
	milliseconds, err := roundTrip(l.clients[0], l.data[0])
	if err := r.record(l, roundTripRow, "ms", workload.Result{Value: milliseconds}, err); err != nil {
		return err
	}
	syncs, err := l.syncsPerFsync()
	return r.record(l, syncsRow, "calls", workload.Result{Value: syncs}, err)
}

func (r *runner) measure(l *lab, t *workload.Workload) (workload.Result, error) {
	limit := time.Minute*time.Duration(1+r.config.Size>>27) + 2*r.config.Duration // a minute per 128 MiB
	if slices.ContainsFunc(programGroups, t.In) {
		limit *= 5 // for its preparation and its repeats
	}
	watchdog := time.AfterFunc(limit, func() { l.cancel(fmt.Errorf("no result within %v", limit)) })
	defer watchdog.Stop()
	if err := l.setMounts(t.Mounts); err != nil {
		l.cancel(err)
		return workload.Result{}, err
	}
	result, err := t.Measure(l.ctx, l.work, func() error {
		if t.Cold {
			if err := l.remount(); err != nil {
				l.cancel(err)
				return err
			}
			// After a remount all data crosses the link, whatever else the kernel has cached.
			if r.kind != kindLink {
				syscall.Sync() // dirty pages cannot be dropped
				if err := os.WriteFile("/proc/sys/vm/drop_caches", []byte("3"), 0); err != nil {
					return err
				}
			}
		}
		// Written data is held by three servers, the client and the buffers between them.
		return touchMemory(int(max(256<<20, 5*t.Bytes)))
	})
	if failure := l.failure.Load(); failure != nil { // with fewer servers, a figure would be unfair
		return workload.Result{}, *failure
	}
	return result, err
}

func (r *runner) record(l *lab, row, unit string, result workload.Result, failure error) error {
	s := sample{Round: r.round, System: l.system.name, Row: row, Result: result}
	text := workload.FormatValue(result.Value) + " " + unit
	if failure != nil {
		s.Result, s.Stale = workload.Result{}, errors.Is(failure, workload.ErrStale)
		s.Error = strings.ReplaceAll(failure.Error(), l.dir+"/", "")
		text = "failed: " + s.Error
	}
	elapsed := time.Since(r.started)
	fmt.Fprintf(os.Stderr, "%6.1fs round %d %-19s %-32s %s\n", elapsed.Seconds(), r.round, s.System, row, text)
	r.results.Samples, r.results.Minutes = append(r.results.Samples, s), elapsed.Round(6*time.Second).Minutes()
	return r.results.save(r.out)
}
