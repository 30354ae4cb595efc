package meta

import (
	"testing"
	"time"

	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestUncommittedWorkIsKeptForTheReclaimTime(t *testing.T) {
	cfg := withLeases
	cfg.ReclaimTime = 5 * time.Minute
	inCluster(t, 3, cfg, func(c *cluster) {
		a := c.holder()
		must[*pb.ReserveReply](t)(a.api().Reserve(c.t.Context(), &pb.ReserveRequest{Caller: a.asks(), Files: 2}))
		a.vanish()
		check := func(after time.Duration, chunks uint64, records int) {
			t.Helper()
			time.Sleep(after)
			c.master.store.Read(func(st *state.State) {
				if st.Stats().Assigned != chunks || len(st.Sessions()) != records {
					t.Errorf("%d chunks and the sessions %v, want %d and %d", st.Stats().Assigned, st.Sessions(), chunks, records)
				}
			})
			if shown := c.status().Sessions; len(shown) > 0 {
				t.Errorf("status shows %v", shown)
			}
		}
		check(2*time.Minute, 2, 1)
		c.crash(1)
		check(2*time.Minute, 2, 1)
		check(2*time.Minute, 0, 0)
	})
}
