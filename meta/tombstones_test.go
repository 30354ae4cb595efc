package meta

import (
	"testing"
	"time"

	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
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

// Creating an export or setting a policy pauses all grants. A refusal would discard the client's data.
func TestReclaimOutlastsAPauseOfGrants(t *testing.T) {
	inCluster(t, 3, withLeases, func(c *cluster) {
		a := c.holder()
		f := a.file("f")
		a.vanish()
		time.Sleep(2 * time.Minute)
		b := c.holder()
		defer b.vanish()
		reclaim := func() error {
			_, err := pb.NewRecoveryClient(c.conn).Reclaim(c.t.Context(), &pb.ReclaimRequest{
				Caller: b.asks(), Expired: a.welcome.Session, Inode: f.Attr.Inode, Change: f.Attr.Change,
			})
			return err
		}
		resume := must[func()](c.t)(c.master.term.leases.RevokeAll(c.t.Context(), "test"))
		wantKind(c.t, reclaim(), proto.Unavailable)
		resume()
		wantKind(c.t, reclaim(), proto.OK)
	})
}
