package timeouts

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store/storetest"
)

func TestLoggedTimeoutsCoverEveryPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		st := storetest.New(t)
		const s = time.Second
		long := state.Timeouts{Lease: 10 * s, Session: 30 * s, DeadAfter: 20 * s}
		short := state.Timeouts{Session: 2 * s, DeadAfter: 25 * s}
		term := func(own state.Timeouts, lasts time.Duration, leased bool, want state.Timeouts, records uint64) {
			t.Helper()
			before := st.Applied()
			k, err := Begin(st, own, time.Now)
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), lasts+s/2)
			defer cancel()
			k.Run(ctx, func() bool { return leased })
			if k.logged() != want || st.Applied()-before != records {
				t.Errorf("logged %+v in %d records, want %+v in %d", k.logged(), st.Applied()-before, want, records)
			}
		}
		term(long, 0, true, long, 1)
		term(long, time.Minute, true, long, 0)
		both := state.Timeouts{Lease: 10 * s, Session: 30 * s, DeadAfter: 25 * s}
		term(short, 9*s, false, both, 1)
		term(short, 9*s, false, both, 0) // the wait starts over
		term(short, time.Minute, true, state.Timeouts{Lease: 10 * s, Session: 2 * s, DeadAfter: 25 * s}, 1)
		term(short, 10*s, false, short, 1)
	})
}
