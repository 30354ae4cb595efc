package budget

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestStuckAccountDoesNotBlockOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New(16)
		var stuck, healthy Account
		go func() {
			for p.Acquire(t.Context(), &stuck, 1) == nil {
			}
		}()
		synctest.Wait()
		if p.Used() != 12 {
			t.Fatalf("one account holds %d of 16, want 12", p.Used())
		}
		for range 10 {
			if err := p.Acquire(t.Context(), &healthy, 4); err != nil || p.Used() != 16 {
				t.Fatalf("%d in use, error %v", p.Used(), err)
			}
			time.AfterFunc(time.Second, func() { p.Release(&healthy, 4) })
		}
	})
}

func TestCancelledWaiterIsNotCharged(t *testing.T) {
	p := New(4)
	var accounts [5]Account
	for i := range accounts {
		if got := p.TryAcquire(&accounts[i], 1); got != (i < 4) {
			t.Fatalf("account %d acquired: %v", i, got)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := p.Acquire(ctx, &accounts[4], 1); !errors.Is(err, context.Canceled) {
		t.Fatalf("acquire from a full pool: %v", err)
	}
	if p.Release(&accounts[0], 1); p.Used() != 3 {
		t.Fatalf("%d in use, want 3", p.Used())
	}
}

func TestALowerTargetStarvesNobody(t *testing.T) {
	p := New(16)
	var stuck, other Account
	for p.TryAcquire(&stuck, 1) {
	}
	if p.SetTarget(4); !p.TryAcquire(&other, 1) || p.TryAcquire(&other, 1) {
		t.Errorf("the accounts hold %d and %d bytes, want 12 and 1", stuck.held, other.held)
	}
}
