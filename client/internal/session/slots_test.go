package session

import (
	"context"
	"testing"
	"testing/synctest"
)

func TestOneUserLeavesSlotsToOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table, taken := newSlotTable(32, 0), make(chan *slot, 100)
		ctx, cancel := context.WithCancel(t.Context())
		for range cap(taken) {
			go func() {
				if sl := table.take(ctx, 7, false, nil); sl != nil {
					taken <- sl
				}
			}()
		}
		if synctest.Wait(); len(taken) != 21 {
			t.Errorf("one user has %d of 28 slots", len(taken))
		}
		table.take(t.Context(), 8, false, nil).release()
		table.take(t.Context(), 7, true, nil).release()
		(<-taken).release()
		if synctest.Wait(); len(taken) != 21 {
			t.Errorf("after a release the user has %d slots", len(taken))
		}
		cancel()
		for synctest.Wait(); len(taken) > 0; {
			(<-taken).release()
		}
		if u := table.users.byUID; len(u) != 1 || u[7].calls != 0 || len(table.general) != 28 {
			t.Errorf("%d users are left, and %d slots are free", len(u), len(table.general))
		}
	})
}
