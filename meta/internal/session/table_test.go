package session

import (
	"testing"
	"time"

	"github.com/distrifs/distrifs/meta/internal/store/storetest"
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
