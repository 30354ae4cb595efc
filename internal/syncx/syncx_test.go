package syncx

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/semaphore"
)

func TestNotifyCoalesces(t *testing.T) {
	c := make(chan struct{}, 1)
	Notify(c)
	Notify(c)
	Notify(nil)
	if len(c) != 1 {
		t.Errorf("%d signals are pending", len(c))
	}
}

func TestIsClosed(t *testing.T) {
	c := make(chan struct{})
	before := IsClosed(c)
	close(c)
	if after := IsClosed(c); before || !after {
		t.Errorf("before close: %v, after: %v", before, after)
	}
}

func TestEachObservesItsLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		items, seen, began := []int{5, 6, 7, 8, 9}, make([]int, 5), time.Now()
		Each(items, 2, func(i, item int) {
			time.Sleep(time.Second)
			seen[i] = item
		})
		if took := time.Since(began); took != 3*time.Second || !slices.Equal(seen, items) {
			t.Errorf("saw %v in %v", seen, took)
		}
	})
}

func TestAcquirePrefersAFreeUnitToAnEndedContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	s := semaphore.NewWeighted(1)
	if first, second := Acquire(ctx, s), Acquire(ctx, s); !first || second {
		t.Errorf("free: %v, taken: %v", first, second)
	}
}
