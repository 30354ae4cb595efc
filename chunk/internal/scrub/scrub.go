package scrub

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/internal/background"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/syncx"
)

// The scrub reads the replicas of a volume in order of chunk ids, and compares each with its footer
// and its checksum table.
//
// One pass takes the period. The rate is the remaining bytes over the remaining time (L19), so it
// follows the disk's size and makes up for downtime. It is never above maxRate, nor below minRate;
// a small volume therefore finishes early, and the next pass starts no sooner than a sixteenth of
// the period after this one did. Clients of the same disk have priority (datadir.Dir.Pace), but only
// as long as the scrub keeps the rate of one pass per period.

const (
	DefaultPeriod     = 14 * 24 * time.Hour
	minRate           = 1 << 20     // bytes per second
	maxRate           = 200 << 20   // bytes per second
	maxFloor          = 32 << 20    // bytes per second that it may take from clients
	passesPerPeriod   = 16          // at most
	saveProgressEvery = time.Minute // at most; also after a pass and at a stop

	// A pass aims at the end of its period, so it is overdue only this part of a period later.
	graceDivisor = 8
	minGrace     = 5 * time.Second
)

// Store is what the scrub needs of the store.
type Store interface {
	Replicas() *replica.Set
}

// Run scrubs a volume, one pass per period, until ctx ends.
func Run(ctx context.Context, s Store, vol *replica.Volume, period time.Duration) {
	newScrubber(s, vol, period).run(ctx)
}

// scrubber scrubs one volume. Its fields belong to the goroutine that runs it.
type scrubber struct {
	store  Store
	volume *replica.Volume
	period time.Duration

	progress progress
	left     int64     // bytes of the pass
	due      time.Time // when the next piece may be read
	floor    float64   // bytes per second of one pass per period
	latest   time.Time // when the next piece must be read to keep that rate
	endStep  func()
	saved    time.Time
	buffer   []byte // of the pass
}

func newScrubber(s Store, vol *replica.Volume, period time.Duration) *scrubber {
	return &scrubber{store: s, volume: vol, period: period, endStep: func() {}, progress: loadProgress(vol.Dir)}
}

// run makes passes until ctx ends.
func (sc *scrubber) run(ctx context.Context) {
	defer sc.save()
	sc.volume.SetScrubStart(sc.progress.Began)
	sc.volume.SetScrubProgress(0, 0, sc.progress.Finished)
	for sc.rest(ctx) {
		sc.pass(ctx)
	}
}

// rest waits until the next pass may begin, or returns at once if one was interrupted. It returns
// false if ctx has ended.
func (sc *scrubber) rest(ctx context.Context) bool {
	if sc.progress.After != 0 {
		return ctx.Err() == nil
	}
	return syncx.SleepUntil(ctx, sc.progress.Began.Add(sc.period/passesPerPeriod))
}

// pass verifies all replicas after progress.After.
func (sc *scrubber) pass(ctx context.Context) {
	// Restarts must not hide that the first pass never gets anywhere.
	if p := &sc.progress; p.After == 0 && (p.Began.IsZero() || !p.Finished.IsZero()) {
		p.Began = time.Now()
		sc.volume.SetScrubStart(p.Began)
	}
	sc.volume.SetScrubDeadline(sc.progress.Began.Add(sc.period + max(sc.period/graceDivisor, minGrace)))
	defer sc.volume.SetScrubDeadline(time.Time{})
	list := sc.volume.List(0)
	sc.floor, sc.latest = min(float64(bytesOf(list))/sc.period.Seconds(), maxFloor), time.Now()
	list = slices.DeleteFunc(list, func(item replica.Item) bool { return item.Id <= sc.progress.After })
	sc.left = bytesOf(list)
	total := sc.left
	sc.due, sc.saved = time.Now(), time.Now()
	sc.buffer = make([]byte, replica.VerifyPiece)
	defer func() { sc.buffer = nil }()
	for _, item := range list {
		sc.volume.SetScrubProgress(total-sc.left, total, sc.progress.Finished)
		if !sc.verify(ctx, item) {
			return
		}
		sc.left -= item.Bytes
		sc.progress.After = item.Id
		if time.Since(sc.saved) >= saveProgressEvery {
			sc.save()
		}
	}
	sc.progress.After, sc.progress.Finished = 0, time.Now()
	sc.progress.Passes++
	sc.volume.SetScrubProgress(total, total, sc.progress.Finished)
	sc.save()
}

func bytesOf(list []replica.Item) (sum int64) {
	for _, item := range list {
		sum += item.Bytes
	}
	return sum
}

// verify checks one replica, if it still exists. It returns false if ctx has ended.
func (sc *scrubber) verify(ctx context.Context, item replica.Item) bool {
	r := sc.store.Replicas().Find(item.Id)
	if r == nil {
		return ctx.Err() == nil
	}
	attempt := func() (found bool, err error) {
		defer func() { sc.endStep() }()
		return r.Verify(sc.buffer, func(n int) bool { return sc.pace(ctx, n) })
	}
	found, err := attempt()
	for !found && disk.IsExhausted(err) && syncx.SleepUntil(ctx, time.Now().Add(datadir.ShortageRetry)) {
		found, err = attempt()
	}
	if found {
		sc.progress.Damaged++
		sc.volume.Log().Error("scrub found a damaged replica", "chunk", item.Id, "error", err)
	}
	return ctx.Err() == nil
}

// pace waits until n more bytes may be read. It returns false if ctx has ended.
func (sc *scrubber) pace(ctx context.Context, n int) bool {
	sc.endStep()
	if !syncx.SleepUntil(ctx, sc.due) {
		return false
	}
	now := time.Now()
	yielding, cancel := context.WithDeadline(background.With(ctx), sc.latest)
	defer cancel()
	sc.endStep = sync.OnceFunc(sc.volume.Pace(yielding, n, 0))
	sc.latest = time.Now().Add(time.Duration(float64(n) / max(1, sc.floor) * float64(time.Second)))
	sc.volume.CountScrubbed(n)
	sc.due = now.Add(time.Duration(float64(n) / sc.rate(now) * float64(time.Second)))
	return ctx.Err() == nil
}

// rate returns the bytes per second that finish the pass in time.
func (sc *scrubber) rate(now time.Time) float64 {
	remaining := sc.progress.Began.Add(sc.period).Sub(now).Seconds()
	if remaining <= 0 {
		return maxRate
	}
	return max(minRate, min(maxRate, float64(sc.left)/remaining))
}

func (sc *scrubber) save() {
	if sc.volume.Writable() != nil {
		return // the path may now be another disk, or an empty mount point
	}
	if err := saveProgress(sc.volume.Dir, sc.progress); err != nil {
		sc.volume.Log().Warn("cannot save the scrub progress; a restart may repeat part of the pass", "error", err)
	}
	sc.saved = time.Now()
}
