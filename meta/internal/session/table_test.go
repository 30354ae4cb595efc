package session

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/meta/internal/access"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store/storetest"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// What a stream reports after its successor's Hello is stale.
func TestReplacedStreamCannotReportDelegatedOpens(t *testing.T) {
	s := NewTable(storetest.New(t), NewClock(time.Now))
	one := s.add(1, "test")
	old := s.Attach(one)
	s.ReportDelegated(one, old, &pb.Returned{OpenedHere: []uint64{7}})
	s.RestoreOpens(one, &pb.Hello{OpenedHere: []uint64{8}})
	s.ReportDelegated(one, old, &pb.Returned{OpenedHere: []uint64{9}, ClosedHere: []uint64{8}})
	f := s.Attach(one)
	s.ReportDelegated(one, old, &pb.Returned{OpenedHere: []uint64{9}, ClosedHere: []uint64{8}})
	if s.IsOpen(7) || !s.IsOpen(8) || s.IsOpen(9) {
		t.Error("a report from the replaced stream was counted")
	}
	if !s.IsOpenOnlyBy(one, 8) || !s.HasOpen(one, 8) || s.IsOpenOnlyBy(s.add(2, "other"), 8) {
		t.Error("the open is not attributed to its session")
	}
	s.ReportDelegated(one, f, &pb.Returned{OpenedHere: []uint64{8, 10}})
	s.ReportDelegated(one, f, &pb.Returned{ClosedHere: []uint64{8, 8, 11}})
	if s.IsOpen(8) || !s.IsOpen(10) {
		t.Error("a repeated report was not counted exactly once")
	}
	s.Remove(one, 0, 0)
	if len(s.opens) != 0 {
		t.Errorf("after the end of the session %v are open", s.opens)
	}
}

func mustOpen(t *testing.T, table *Table) *Session {
	t.Helper()
	s, err := table.Open(&pb.Hello{Client: "test"})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// mutation begins a call in slot 1.
func mutation(ctx context.Context, table *Table, s *Session, sequence uint64) (*Call, error) {
	call, err := table.Begin(&access.Caller{}, &pb.Caller{Session: uint64(s.ID), Slot: 1, Sequence: sequence}, "test", "")
	if err == nil {
		err = call.TakeSlot(ctx)
	}
	return &call, err
}

func TestGraceLastsUntilEverySessionHasResumedOrFinished(t *testing.T) {
	st := storetest.New(t)
	first := NewTable(st, NewClock(time.Now))
	a, b := mustOpen(t, first), mustOpen(t, first)
	storetest.Apply(t, st, &state.SetFootprint{Session: b.ID, Footprint: footprint.Everything()})

	table := NewTable(st, NewClock(time.Now))
	if _, err := mutation(t.Context(), table, a, 1); proto.KindOf(err) != proto.SessionExpired {
		t.Errorf("call of an absent session: %v", err)
	}
	a, b = table.Find(a.ID), table.Find(b.ID)
	table.RestoreOpens(a, &pb.Hello{Open: []*pb.OpenCount{{Inode: 7, Count: 1}}})
	table.Attach(a)
	if absent := absent(table); len(absent) != 1 || absent[0] != b || !table.HasWritable(a, 7) {
		t.Errorf("absent: %v; restored open is writable: %v", absent, table.HasWritable(a, 7))
	}
	table.Remove(b, 0, 0)
	table.Attach(b) // too late: it must not count as resumed as well
	if table.GraceOver() || table.IsOpenOnlyBy(a, 7) || !table.IsEnding(b.ID) {
		t.Error("the grace period ended before the session's end was logged")
	}
	table.Finish(b)
	if !table.GraceOver() || !table.IsOpenOnlyBy(a, 7) {
		t.Error("the grace period did not end")
	}
}

func TestRetransmissionWaitsForItsSlotAndCountsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := NewTable(storetest.New(t), NewClock(time.Now))
		s := mustOpen(t, table)
		run := func(sequence uint64, fn func(*Call)) error {
			call, err := mutation(t.Context(), table, s, sequence)
			if err == nil {
				fn(call)
				call.FreeSlot()
			}
			return err
		}
		open := func(c *Call) { table.AddOpen(c, 7, 0, false) }
		retried := make(chan error, 1)
		err := run(2, func(c *Call) {
			go func() { retried <- run(2, open) }()
			synctest.Wait()
			if len(retried) > 0 {
				t.Error("the retransmission ran alongside the original")
			}
			open(c)
		})
		err = errors.Join(err, <-retried, run(3, func(c *Call) { table.Release(c, []*pb.OpenCount{{Inode: 7, Count: 1}}) }))
		if err != nil || table.IsOpen(7) {
			t.Errorf("after one release: open %v, error %v", table.IsOpen(7), err)
		}
		if err := run(2, open); proto.KindOf(err) != proto.Interrupted {
			t.Errorf("an overtaken sequence: %v", err)
		}
	})
}

func TestKeepAlivePreventsAPendingRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := NewTable(storetest.New(t), NewClock(time.Now))
		s := mustOpen(t, table)
		time.Sleep(time.Second)
		if len(table.Idle(time.Second)) != 1 || !table.KeepAlive(s) || table.Remove(s, time.Second, 0) {
			t.Error("a session was removed although its keepalive was answered")
		}
		time.Sleep(time.Second)
		table.Find(s.ID) // a call does not renew leases
		if !table.Remove(s, 0, time.Second) || table.KeepAlive(s) {
			t.Error("a session outlived its leases")
		}
	})
}

func TestDoomedOrphanCannotBeOpened(t *testing.T) {
	table := NewTable(storetest.New(t), NewClock(time.Now))
	call := &Call{Session: mustOpen(t, table)}
	table.AddOpen(call, 7, 0, true)
	if doomed := table.Doom([]proto.InodeID{7, 8}); !slices.Equal(doomed, []proto.InodeID{8}) {
		t.Errorf("doomed %v", doomed)
	}
	if open, doomed := table.AddOpen(call, 7, 0, true), table.AddOpen(call, 8, 0, true); open != proto.OK || doomed != proto.Stale {
		t.Errorf("opening an open orphan: %v; a doomed one: %v", open, doomed)
	}
}

func TestAnIdentityCannotFillTheTable(t *testing.T) {
	st := storetest.New(t)
	table := NewTable(st, NewClock(time.Now))
	for id := range proto.SessionID(MaxPerIdentity) {
		table.add(1000+id, "test").identity.Store(1)
	}
	if _, err := table.OpenFor(&access.Caller{Identity: 1}, &pb.Hello{}); proto.KindOf(err) != proto.NoSpace {
		t.Errorf("one session too many: %v", err)
	}
	if s, err := table.OpenFor(&access.Caller{Identity: 2}, &pb.Hello{}); err != nil || s.Identity() != 2 {
		t.Errorf("another identity: %v", err)
	}
}

func absent(table *Table) []*Session {
	table.AwaitAll()
	return table.Awaited()
}
