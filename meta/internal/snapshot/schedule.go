package snapshot

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/aging"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Time is cut into each rule's intervals, counted from 1970 (intervals.go). A rule is due while
// none of its snapshots lies in the present one. So a new leader needs to know nothing, and missed
// runs are skipped. A step of the clock may add a snapshot, but that pushes out no other: see prune.

const (
	scheduleEvery = 250 * time.Millisecond
	retryFailed   = time.Minute // or the rule's interval, if that is shorter
	maxTogether   = 256         // snapshots that share a fence
	maxBatches    = 16          // in progress
)

// rules is what a term has learned about the logged rules.
type rules struct {
	mu      sync.Mutex
	logged  []state.SetSchedule
	of      map[state.SetSchedule]*progress
	batches int
}

type progress struct {
	idle    interval // in which it is not due; a clock that is set back leaves it
	running bool
	alone   bool // it may be why others have failed
	fault   string
}

// SetSchedule logs a rule. Removing a missing one is no error.
func (s *Service) SetSchedule(rule state.SetSchedule) error {
	switch result, err := s.cfg.Store.Propose(&rule); {
	case result.Kind == proto.NotFound && rule.Keep == 0:
		return nil
	case result.Kind == proto.NoSpace:
		return proto.E(proto.NoSpace, "", "", fmt.Sprintf("a volume can have %d schedules and a cluster %d", state.MaxVolumeSchedules, state.MaxSchedules))
	default:
		return err
	}
}

// Schedule takes the snapshots that are due and deletes the surplus, until ctx ends.
func (s *Service) Schedule(ctx context.Context) {
	syncx.Every(ctx, scheduleEvery, nil, func() {
		var logged []state.SetSchedule
		s.cfg.Store.Read(func(st *state.State) { logged = st.Schedules() })
		if len(logged) > 0 && s.cfg.MayChange(ctx) != nil {
			return
		}
		for _, batch := range s.rules.begin(logged, s.cfg.Now()) {
			s.cfg.Tasks.Go(func(ctx context.Context) { s.run(ctx, batch) })
		}
	})
}

// begin returns the rules that may be due, in the batches that are to run.
func (r *rules) begin(logged []state.SetSchedule, now time.Time) (batches [][]state.SetSchedule) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !slices.Equal(logged, r.logged) {
		of := make(map[state.SetSchedule]*progress, len(logged))
		for _, rule := range logged {
			of[rule] = cmp.Or(r.of[rule], &progress{})
		}
		r.logged, r.of = logged, of
	}
	var together []state.SetSchedule
	var alone [][]state.SetSchedule
	for _, rule := range logged {
		p := r.of[rule]
		switch {
		case p.running || p.idle.contains(now):
		case p.alone:
			alone = append(alone, []state.SetSchedule{rule})
		default:
			together = append(together, rule)
		}
	}
	batches = append(slices.Collect(slices.Chunk(together, maxTogether)), alone...)
	batches = batches[:min(len(batches), maxBatches-r.batches)]
	r.batches += len(batches)
	for _, rule := range slices.Concat(batches...) {
		r.of[rule].running = true
	}
	return batches
}

// end records the outcome of a batch, of which the rules in tried were due. Those that were
// postponed stay due.
func (r *rules) end(batch, tried, postponed []state.SetSchedule, began, now time.Time, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.batches--
	for _, rule := range batch {
		p := r.of[rule]
		switch {
		case p == nil: // it was removed
		case slices.Contains(postponed, rule):
			*p = progress{}
		case err == nil || !slices.Contains(tried, rule):
			done, unknownZone := intervalOf(rule, began)
			if *p = (progress{idle: done}); unknownZone != nil {
				p.fault = unknownZone.Error()
			}
		case len(tried) > 1:
			*p = progress{alone: true}
		default:
			*p = progress{alone: true, idle: interval{now, now.Add(min(rule.Every(), retryFailed))}, fault: cmp.Or(proto.ToFailure(err).Detail, err.Error())}
		}
	}
}

// label marks a rule's snapshots.
func label(rule state.SetSchedule) string {
	return strings.ReplaceAll(proto.FormatDuration(rule.Every()), " ", "")
}

// takenBy returns the ready snapshots of a rule, oldest first.
func (s *Service) takenBy(rule state.SetSchedule) []*state.SnapshotInfo {
	own := label(rule)
	return slices.DeleteFunc(s.ready(rule.Volume), func(info *state.SnapshotInfo) bool { return info.Rule != own })
}

func (s *Service) run(ctx context.Context, batch []state.SetSchedule) {
	now := s.cfg.Now()
	var due, postponed []state.SetSchedule
	j := newJob()
	for _, rule := range batch {
		present, _ := intervalOf(rule, now) // end reports the error
		current := func(info *state.SnapshotInfo) bool { return present.contains(timeOf(info)) }
		switch {
		case slices.ContainsFunc(s.takenBy(rule), current) || s.CheckUnlocked(rule.Volume, 0) != nil:
		case s.midRound(rule.Volume):
			postponed = append(postponed, rule)
		default:
			due = append(due, rule)
			j.wanted = append(j.wanted, state.CreateSnapshot{
				Volume: rule.Volume, UUID: uuid.New(), Rule: label(rule),
				Name: "auto-" + label(rule) + now.UTC().Format("-2006-01-02-150405"),
			})
		}
	}
	if len(due) > 0 {
		if s.take(ctx, j); j.err != nil && ctx.Err() == nil {
			event.ScheduleFailed(s.cfg.Log, s.cfg.PathOf(due[0].Volume), j.err)
		}
	}
	waits := map[state.SetSchedule]time.Duration{}
	for _, rule := range batch {
		waits[rule] = s.prune(rule.Volume, rule.Seconds)
	}
	s.rules.end(batch, due, postponed, now, s.cfg.Now(), j.err)
	s.rules.runAgain(waits, s.cfg.Now())
}

// runAgain ends the idle time of each rule after its wait, unless that is 0.
func (r *rules) runAgain(waits map[state.SetSchedule]time.Duration, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for rule, wait := range waits {
		if p := r.of[rule]; p != nil && wait > 0 && p.idle.contains(now.Add(wait)) {
			p.idle = interval{now, now.Add(wait)}
		}
	}
}

// lifeLeft returns the service time until rule.Keep intervals have passed, from the start of the
// one in which a snapshot was taken.
func (s *Service) lifeLeft(rule state.SetSchedule, info *state.SnapshotInfo) time.Duration {
	own, _ := intervalOf(rule, timeOf(info))
	age := s.cfg.Ages().OfSnapshot(info) + timeOf(info).Sub(own.start) + 2*aging.Resolution
	return min(time.Duration(rule.Keep), math.MaxInt64/rule.Every())*rule.Every() - age
}

// prune deletes the surplus snapshots whose time is up, and returns the wait for the next one, or 0.
// It reads the rule again, because it may have been changed or removed while it ran.
func (s *Service) prune(volume, seconds uint32) time.Duration {
	for _, rule := range s.logged(volume) {
		if rule.Seconds != seconds {
			continue
		}
		taken := s.takenBy(rule)
		for _, info := range taken[:max(0, len(taken)-int(rule.Keep))] {
			if left := s.lifeLeft(rule, info); left > 0 {
				return left
			}
			if s.CheckUnlocked(volume, 0) != nil || s.delete(info) != nil { // the next run tries again
				return 0
			}
		}
	}
	return 0
}

func (s *Service) logged(volume uint32) (list []state.SetSchedule) {
	s.cfg.Store.Read(func(st *state.State) { list = st.SchedulesOf(volume) })
	return list
}

func (s *Service) schedulesOf(volume uint32) (list []*pb.SnapshotSchedule) {
	for _, rule := range s.logged(volume) {
		list = append(list, s.rules.describe(rule))
	}
	return list
}

func (r *rules) describe(rule state.SetSchedule) *pb.SnapshotSchedule {
	r.mu.Lock()
	defer r.mu.Unlock()
	return &pb.SnapshotSchedule{
		EverySeconds: rule.Seconds, Keep: rule.Keep, At: timeOfDay(rule), Zone: rule.Zone,
		Fault: cmp.Or(r.of[rule], &progress{}).fault,
	}
}

// maxFailing bounds the list in the cluster's status.
const maxFailing = 100

// Failing describes rules whose last attempt failed.
func (s *Service) Failing() []*pb.SnapshotSchedule {
	list, _ := s.Schedules(maxFailing)
	return slices.DeleteFunc(list, func(rule *pb.SnapshotSchedule) bool { return rule.Fault == "" })
}

// Schedules describes some of the cluster's rules, the failing ones first, and counts all.
func (s *Service) Schedules(most int) (list []*pb.SnapshotSchedule, all int) {
	var logged, failing, others []state.SetSchedule
	s.cfg.Store.Read(func(st *state.State) { logged = st.Schedules() })
	for _, rule := range logged {
		if s.rules.describe(rule).Fault != "" {
			failing = append(failing, rule)
		} else {
			others = append(others, rule)
		}
	}
	for _, rule := range append(failing, others...)[:min(len(logged), most)] {
		described := s.rules.describe(rule)
		described.Volume, described.Path = rule.Volume, printable.Valid(s.cfg.PathOf(rule.Volume))
		list = append(list, described)
	}
	return list, len(logged)
}
