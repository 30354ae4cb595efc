package scrub

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/syncx"
)

// The scrub reads the replicas of a volume in order of chunk ids, and compares each with its footer
// and its checksum table.
//
// One pass takes the period. The rate is the remaining bytes over the remaining time (L19), so it
// follows the disk's size and makes up for downtime. It is never above maxRate, nor below minRate;
// a small volume therefore finishes early, and the next pass starts no sooner than a sixteenth of
// the period after this one did. Requests have priority: while there are any, the scrub waits, but
// at most maxYield per piece.

const (
	DefaultPeriod     = 14 * 24 * time.Hour
	minRate           = 1 << 20   // bytes per second
	maxRate           = 200 << 20 // bytes per second
	maxYield          = time.Second
	yieldStep         = 10 * time.Millisecond
	passesPerPeriod   = 16          // at most
	saveProgressEvery = time.Minute // at most; also after a pass and at a stop
)

// Store is what the scrub needs of the store.
type Store interface {
	Replicas() *replica.Set
	// InFlight returns the number of data requests in progress.
	InFlight() int64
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
	saved    time.Time
	buffer   []byte // of the pass
}

func newScrubber(s Store, vol *replica.Volume, period time.Duration) *scrubber {
	return &scrubber{store: s, volume: vol, period: period, progress: loadProgress(vol.Dir)}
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
	list := sc.volume.List(sc.progress.After)
	sc.left = 0
	for _, item := range list {
		sc.left += item.Bytes
	}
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

// verify checks one replica, if it still exists. It returns false if ctx has ended.
func (sc *scrubber) verify(ctx context.Context, item replica.Item) bool {
	r := sc.store.Replicas().Find(item.Id)
	if r == nil {
		return ctx.Err() == nil
	}
	pace := func(n int) bool { return sc.pace(ctx, n) }
	found, err := r.Verify(sc.buffer, pace)
	for !found && disk.IsExhausted(err) && syncx.SleepUntil(ctx, time.Now().Add(datadir.ShortageRetry)) {
		found, err = r.Verify(sc.buffer, pace)
	}
	if found {
		sc.progress.Damaged++
		sc.volume.Log().Error("scrub found a damaged replica", "chunk", item.Id, "error", err)
	}
	return ctx.Err() == nil
}

// pace waits until n more bytes may be read. It returns false if ctx has ended.
func (sc *scrubber) pace(ctx context.Context, n int) bool {
	if !syncx.SleepUntil(ctx, sc.due) {
		return false
	}
	now := time.Now()
	for limit := now.Add(maxYield); sc.store.InFlight() > 0 && now.Before(limit); now = time.Now() {
		if !syncx.SleepUntil(ctx, now.Add(yieldStep)) {
			return false
		}
	}
	sc.volume.CountScrubbed(n)
	sc.due = now.Add(time.Duration(float64(n) / sc.rate(now) * float64(time.Second)))
	return true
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
