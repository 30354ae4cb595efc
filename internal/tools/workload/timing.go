package workload

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
)

// A job does operations, and returns how many.
type job func(ctx context.Context) (int, error)

// times calls step with 0 to n-1.
func times(ctx context.Context, n int, step func(i int) error) (int, error) {
	for i := range n {
		if err := ctx.Err(); err != nil {
			return i, err
		}
		if err := step(i); err != nil {
			return i, err
		}
	}
	return n, nil
}

// repeat calls step with 0, 1, ... until d has passed, and at least once.
func repeat(ctx context.Context, d time.Duration, step func(i int) error) (int, error) {
	start := time.Now()
	for i := 0; ; i++ {
		if err := step(i); err != nil {
			return i, err
		}
		if time.Since(start) >= d || ctx.Err() != nil {
			return i + 1, ctx.Err()
		}
	}
}

// rate returns the operations per second of a job.
func rate(ctx context.Context, run job) (Result, error) {
	start := time.Now()
	n, err := run(ctx)
	return Result{Value: float64(n) / time.Since(start).Seconds()}, err
}

// parallel runs workers at once. It returns their total rate, and each one's operations.
func parallel(ctx context.Context, workers int, run func(ctx context.Context, worker int) (int, error)) (Result, []int, error) {
	counts := make([]int, workers)
	result, err := rate(ctx, func(ctx context.Context) (int, error) {
		group, ctx := errgroup.WithContext(ctx)
		for k := range counts {
			group.Go(func() (err error) {
				counts[k], err = run(ctx, k)
				return err
			})
		}
		err := group.Wait()
		return sum(counts), err
	})
	return result, counts, err
}

// contend is parallel with a worker on each mount, and also reports the slowest one's share.
func contend(ctx context.Context, dirs []string, run func(ctx context.Context, mount int) (int, error)) (Result, []int, error) {
	result, counts, err := parallel(ctx, len(dirs), run)
	result.SlowestShare = float64(slices.Min(counts)) / float64(max(1, sum(counts)))
	return result, counts, err
}

func sum(counts []int) (total int) {
	for _, n := range counts {
		total += n
	}
	return total
}

const pollInterval = 100 * time.Millisecond

// rateBeside returns the rate of a job while background is called with pauses in between.
func rateBeside(ctx context.Context, pause time.Duration, background func(i int) error, run job) (result Result, err error) {
	group, ctx := errgroup.WithContext(ctx)
	done := make(chan struct{})
	group.Go(func() (err error) {
		defer close(done)
		result, err = rate(ctx, run)
		return err
	})
	group.Go(func() error {
		for i := 0; ; i++ {
			if err := background(i); err != nil {
				return err
			}
			select {
			case <-done:
				return nil
			case <-time.After(pause):
			}
		}
	})
	err = group.Wait()
	return result, err
}

// cacheExpiry exceeds the one second for which FUSE filesystems usually cache attributes.
const cacheExpiry = 1500 * time.Millisecond

// verifyEventually runs a check after a workload. It repeats a failed one once caches have expired.
func verifyEventually(ctx context.Context, check func() error) error {
	if err := check(); !errors.Is(err, ErrStale) {
		return err
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(cacheExpiry):
		return check()
	}
}
