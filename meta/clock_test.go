package meta

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// wrongClock is ahead by so many nanoseconds.
type wrongClock struct{ atomic.Int64 }

func (w *wrongClock) now() time.Time { return time.Now().Add(time.Duration(w.Load())) }

func eachClockStep(t *testing.T, test func(t *testing.T, clock *wrongClock, step int64)) {
	for _, hours := range []time.Duration{3, -3, 40_000, -40_000} {
		t.Run(fmt.Sprint(hours*time.Hour), func(t *testing.T) { test(t, &wrongClock{}, int64(hours*time.Hour)) })
	}
}

func (c *cluster) keepTrash(keep time.Duration) {
	must[state.Result](c.t)(c.master.term.store.Propose(&state.SetTrash{TrashSetting: state.TrashSetting{Keep: keep}}))
}

func (c *cluster) trashOne() {
	h, st := state.Header{Now: state.Time{Sec: c.cfg.Now().Unix()}}, c.master.term.store
	must[state.Result](c.t)(st.Propose(&state.Make{Header: h, Parent: proto.RootInode, Name: []byte("f"), Mode: 0o100644}))
	must[state.Result](c.t)(st.Propose(&state.Unlink{Header: h, Parent: proto.RootInode, Name: []byte("f")}))
}

func (c *cluster) wantTrash(after time.Duration, want uint64) {
	c.t.Helper()
	time.Sleep(after)
	var got uint64
	c.master.store.Read(func(st *state.State) { got, _ = st.TrashUsage(0) })
	if got != want {
		c.t.Errorf("the trash has %d entries, want %d", got, want)
	}
}

func TestTrashIgnoresClockSteps(t *testing.T) {
	eachClockStep(t, func(t *testing.T, clock *wrongClock, step int64) {
		inCluster(t, 0, Config{Now: clock.now}, func(c *cluster) {
			c.keepTrash(time.Minute)
			c.trashOne()
			clock.Store(step)
			c.wantTrash(13*time.Second, 1)
			if got := c.status().ClockJumpSeconds; got != step/1e9 {
				c.t.Errorf("the status reports a jump of %d s", got)
			}
			c.trashOne()
			clock.Store(0)
			c.wantTrash(46*time.Second, 2)
			c.wantTrash(4*time.Second, 1)
			c.wantTrash(13*time.Second, 0)
		})
	})
}

func TestTrashExpiresThroughFrequentRestartsWithWrongClocks(t *testing.T) {
	eachClockStep(t, func(t *testing.T, clock *wrongClock, step int64) {
		inCluster(t, 0, Config{Now: clock.now}, func(c *cluster) {
			c.keepTrash(30 * time.Second)
			c.trashOne()
			for i := range 8 {
				clock.Store(step - clock.Load())
				c.crash(1)
				if i < 4 {
					c.wantTrash(7*time.Second, 1)
				} else {
					time.Sleep(7 * time.Second)
				}
			}
			c.wantTrash(0, 0)
		})
	})
}

func TestReclaimTimeIgnoresTheClockOfANewLeader(t *testing.T) {
	eachClockStep(t, func(t *testing.T, clock *wrongClock, step int64) {
		cfg := withLeases
		cfg.ReclaimTime, cfg.Now = 3*time.Minute, clock.now
		inCluster(t, 3, cfg, func(c *cluster) {
			a := c.holder()
			must[*pb.ReserveReply](t)(a.api().Reserve(c.t.Context(), &pb.ReserveRequest{Caller: a.asks(), Files: 2}))
			a.vanish()
			for i, want := range []uint64{2, 2, 0} {
				clock.Store(step - clock.Load())
				c.crash(1)
				time.Sleep(time.Duration(i+1) * time.Minute)
				c.master.store.Read(func(st *state.State) {
					if got := st.Stats().Assigned; got != want {
						c.t.Errorf("term %d keeps %d chunks, want %d", i, got, want)
					}
				})
			}
		})
	})
}

func TestClockStepsPushOutNoScheduledSnapshot(t *testing.T) {
	eachClockStep(t, func(t *testing.T, clock *wrongClock, step int64) {
		inCluster(t, 0, Config{Now: clock.now}, func(c *cluster) {
			rule := &pb.SetScheduleRequest{Path: []byte("/"), EverySeconds: 60, Keep: 2}
			must[*pb.SetScheduleReply](c.t)(pb.NewSnapshotAdminClient(c.conn).SetSchedule(c.t.Context(), rule))
			time.Sleep(70 * time.Second)
			before := c.snapshotNames()
			for _, wrong := range []int64{step, 2 * step, 3 * step, 0} {
				clock.Store(wrong)
				time.Sleep(5 * time.Second)
			}
			if got := c.snapshotNames(); len(got) < 2 || !slices.Equal(got[:2], before) {
				c.t.Errorf("the steps have changed %v to %v", before, got)
			}
			time.Sleep(2 * time.Minute)
			want := []string{"auto-1m-2000-01-01-000200", "auto-1m-2000-01-01-000300"}
			if got := c.snapshotNames(); !slices.Equal(got, want) {
				c.t.Errorf("got %v, want %v", got, want)
			}
		})
	})
}
