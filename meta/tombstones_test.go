package meta

import (
	"reflect"
	"testing"
	"time"

	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto/pb"
)

const goldenTombstone = "expired-session v1 id=7 applied=300 after=5 at=1700000000"

func TestTombstoneFormat(t *testing.T) {
	want := &tombstone{record: 9, session: 7, applied: 300, after: 5, at: 1700000000}
	if got, ok := parseTombstone(state.SessionInfo{ID: 9, Client: goldenTombstone}); !ok || !reflect.DeepEqual(got, want) {
		t.Errorf("parsed %+v, %v", got, ok)
	}
}

func FuzzTombstone(f *testing.F) {
	f.Add(goldenTombstone)
	f.Add(goldenTombstone + " more")
	f.Fuzz(func(t *testing.T, name string) {
		if got, ok := parseTombstone(state.SessionInfo{Client: name}); ok && got.name() != name {
			t.Errorf("%q is read as %q", name, got.name())
		}
		if _, ok := parseTombstone(state.SessionInfo{Client: clientName(name)}); ok {
			t.Errorf("a client named %q is taken for a tombstone", name)
		}
	})
}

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
			c.master.machine.read(func(st *state.State) {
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
