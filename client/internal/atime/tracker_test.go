package atime

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func newTracker(mode fstypes.Atime, now *time.Time) *Tracker {
	t := New(func() time.Time { return *now })
	t.SetMode(mode)
	return t
}

func TestReadsAreBounded(t *testing.T) {
	now := time.Unix(1000, 0)
	a := newTracker(fstypes.StrictAtime, &now)
	for i := range proto.InodeID(maxReads + 10) {
		a.Note(i+1, nil)
	}
	now = now.Add(time.Second)
	a.Note(1, nil)
	if len(a.reads) != maxReads || !a.reads[1].at.Equal(now) {
		t.Errorf("%d reads, the first at %v", len(a.reads), a.reads[1].at)
	}
	a.Report(t.Context(), maxReads, func(batch []*pb.Access) bool {
		now = now.Add(time.Minute)
		a.Note(2, nil)
		return len(batch) == maxReads
	})
	if left := a.batch(maxReads); len(left) != 1 || left[0].Inode != 2 {
		t.Errorf("%d reads are left after the report", len(left))
	}
	if a.Note(maxReads+5, nil); a.reads[maxReads+5].at != now {
		t.Error("reported reads took the place of a new one")
	}
	if a.Report(t.Context(), 2, func([]*pb.Access) bool { return true }); len(a.reads) != 2 {
		t.Errorf("%d reads are kept after the next report", len(a.reads))
	}
}

func TestRelAtimeUpdatesOnceADay(t *testing.T) {
	changed := time.Unix(1000, 0)
	now, attr := changed, fstypes.Attr{Inode: 1, Atime: changed, Mtime: changed, Ctime: changed}
	a := newTracker(fstypes.RelAtime, &now)
	for _, step := range []struct{ read, shown time.Duration }{{time.Hour, time.Hour}, {24 * time.Hour, time.Hour}, {25 * time.Hour, 25 * time.Hour}} {
		now = changed.Add(step.read)
		a.Note(1, &attr)
		if got := a.Overlay(attr).Atime.Sub(changed); got != step.shown {
			t.Errorf("a read after %v shows %v", step.read, got)
		}
	}
}

func TestForgetWaitsForAReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		now := time.Now()
		a := newTracker(fstypes.StrictAtime, &now)
		a.Note(1, nil)
		go a.Report(t.Context(), 1, func([]*pb.Access) bool { time.Sleep(time.Second); return false })
		synctest.Wait()
		if err := a.Forget(t.Context(), 1); err != nil || time.Since(now) != time.Second || a.AnyUnreported() {
			t.Errorf("after %v: %v, unreported: %v", time.Since(now), err, a.AnyUnreported())
		}
	})
}
