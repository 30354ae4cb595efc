package syncx

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestLockExcludesPerKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table LockTable[int]
		unlock, _ := table.TryLock(1)
		if _, ok := table.TryLock(1); ok {
			t.Fatal("locked twice")
		}
		if _, ok := table.TryLock(2); !ok {
			t.Fatal("another key is locked too")
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := table.Lock(ctx, 1); err != context.DeadlineExceeded {
			t.Fatalf("Lock of a held key: %v", err)
		}
		began := time.Now()
		time.AfterFunc(time.Second, unlock)
		if _, err := table.Lock(t.Context(), 1); err != nil || time.Since(began) != time.Second {
			t.Errorf("Lock returned %v after %v", err, time.Since(began))
		}
	})
}
