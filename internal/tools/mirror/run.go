package mirror

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"golang.org/x/time/rate"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/internal/tools/treesync"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Bounds of Options.Keep. A volume has room for some more snapshots.
const (
	DefaultKeep = 30
	MaxKeep     = 4000
)

var retryDelay = backoff.Policy{Min: time.Second, Max: 5 * time.Minute}

// maxReconnectDelay replaces a longer delay while an end is out of reach. Trying costs nothing then, and a
// link that keeps failing would seldom be up at the right moment.
const maxReconnectDelay = 10 * time.Second

// Options are all optional.
type Options struct {
	Every time.Duration // from the start of one round to the next; 0: stop when the target is current
	Keep  uint32        // recent rounds, and daily ones; 0: as the target has recorded, or else DefaultKeep
	Rate  int64         // bytes of data per second; 0: no limit
	// UndoPromotion lets a promoted target become one again. It applies only when Run begins.
	UndoPromotion bool
	// ForceFailback lets a former source become the target although it is in use. It applies likewise.
	ForceFailback bool
	SaveEvery     time.Duration // of a round's position

	Meter   *treesync.Meter
	Waiting func(what string)
	Note    func(text string) // for the operator
	Done    func(Round)
	Failed  func(err error, retryIn time.Duration)
	Now     func() time.Time

	repairs bool // Repair runs it: the target must be one, and keeps its interval
	reopens bool // the mirror has closed the target's snapshots only for the moment; see access.go
	limit   *rate.Limiter
	found   *int64 // the time of the target's last round when Run began
}

func (o *Options) setDefaults() {
	o.SaveEvery, o.Meter = cmp.Or(o.SaveEvery, time.Second), cmp.Or(o.Meter, &treesync.Meter{})
	for _, fn := range []*func(string){&o.Waiting, &o.Note} {
		if *fn == nil {
			*fn = func(string) {}
		}
	}
	if o.Done == nil {
		o.Done = func(Round) {}
	}
	if o.Failed == nil {
		o.Failed = func(error, time.Duration) {}
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.Rate > 0 {
		o.limit = rate.NewLimiter(rate.Limit(o.Rate), max(treesync.MaxWrite, int(o.Rate/10)))
	}
}

// Connect calls use with new clients of the two clusters, and closes them afterwards.
type Connect func(ctx context.Context, use func(source, target End) error) error

// Run mirrors until ctx ends, or until the target is current if opts.Every is 0. With an interval, it
// connects again after a failure, unless that is a Refusal or it has never got as far as a round.
func Run(ctx context.Context, connect Connect, opts Options) error {
	opts.setDefaults()
	policy := retryDelay
	policy.Max = max(policy.Min, min(policy.Max, opts.Every))
	delays := policy.Start()
	for {
		reached := false // both ends, after the failure
		err := connect(ctx, func(source, target End) error {
			l, err := attach(ctx, source, target, &opts)
			if err != nil {
				return err
			}
			defer l.close(ctx)
			opts.found, opts.UndoPromotion, opts.ForceFailback = cmp.Or(opts.found, new(l.target.record.UnixNs)), false, false
			reached, err = l.noteFault(ctx, l.rounds(ctx, delays.Reset))
			return err
		})
		switch {
		case err == nil || IsRefusal(err):
			return err
		case ctx.Err() != nil: // which call it interrupted is of no interest
			return context.Cause(ctx)
		case opts.Every == 0 || opts.found == nil:
			return err
		}
		delay := delays.Next()
		if !reached {
			delay = min(delay, maxReconnectDelay)
		}
		if opts.Failed(err, delay); syncx.Sleep(ctx, delay) != nil {
			return context.Cause(ctx)
		}
	}
}

func isFull(err error) bool {
	return proto.KindOf(err) == proto.NoSpace || proto.KindOf(err) == proto.QuotaExceeded
}

// rounds does not stop at a resumed round, whose snapshot may be old.
func (l *link) rounds(ctx context.Context, succeeded func()) error {
	for {
		if err := l.awaitTurn(ctx); err != nil {
			return err
		}
		done, err := l.round(ctx)
		if l.Meter.Reset(); isFull(err) {
			return fmt.Errorf("%s is full: %w", l.target.Name, err)
		} else if err != nil {
			return err
		}
		succeeded()
		if l.Done(done); l.Every == 0 && !done.Resumed {
			return nil
		}
	}
}

// awaitTurn keeps rounds an interval apart, also after a failure. Otherwise a source that makes them
// fail at their very end could run through the target's history sooner.
func (l *link) awaitTurn(ctx context.Context) error {
	last := l.target.record
	if l.Every == 0 || last.UnixNs == *l.found || len(last.Round) > 0 {
		return nil
	}
	if err := syncx.Sleep(ctx, min(l.Every, time.Unix(0, last.UnixNs).Add(l.Every).Sub(l.Now()))); err != nil {
		return err
	}
	stored := l.source.record.Version > 0
	if err := l.survey(ctx); err != nil { // an end may have been promoted, forgotten or replaced
		return err
	}
	if l.target.record == nil || l.failsBack || stored && l.source.record == nil {
		return refuse("the mirror from %s to %s has been ended", l.source.Name, l.target.Name)
	}
	l.source.record = cmp.Or(l.source.record, l.source.newRecord(&l.target, l.Now()))
	return nil
}

// noteFault records why a round has failed at the ends that answer, and returns whether both have,
// and the cause.
func (l *link) noteFault(ctx context.Context, cause error) (atBoth bool, _ error) {
	if cause == nil || ctx.Err() != nil {
		return false, cause
	}
	noted := 0
	for _, pair := range [][2]*side{{&l.target, &l.source}, {&l.source, &l.target}} {
		ctx, cancel := context.WithTimeout(ctx, treesync.CleanupTime)
		defer cancel()
		s, peer := pair[0], pair[1]
		if s.load(ctx, true) != nil { // the outcome of the last change of the record may be unknown
			continue
		}
		switch s.record = s.recordOf(peer); s.record.GetRole() {
		case pb.Mirror_TARGET, pb.Mirror_SOURCE:
			if s.update(ctx, func(m *pb.Mirror) { m.Fault = cause.Error() }) == nil {
				noted++
			}
		case pb.Mirror_PROMOTING, pb.Mirror_PROMOTED:
			if s == &l.target && !IsRefusal(cause) {
				cause = l.promoted()
			}
		}
	}
	return noted == 2, cause
}
