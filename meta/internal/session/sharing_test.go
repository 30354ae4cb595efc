package session

import (
	"testing"
	"time"

	"github.com/distrifs/distrifs/meta/internal/store/storetest"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestUsesAreOnlyHints(t *testing.T) {
	table := NewTable(storetest.New(t), NewClock(time.Now))
	a, b := table.add(1, "a"), table.add(2, "b")
	table.RestoreOpens(a, &pb.Hello{Open: []*pb.OpenCount{{Inode: 7, Count: 1}}, OpenedHere: []uint64{10}})
	if table.WriteShared(b, 7, false) || !table.WriteShared(b, 7, true) || table.WriteShared(a, 10, true) {
		t.Error("an open whose use an older client does not state must count as its read")
	}
	feed := table.Attach(a)
	table.AddOpen(&Call{Session: a}, 8, 0, false)
	table.ReportDelegated(a, feed, &pb.Returned{Uses: []*pb.OpenCount{
		{Inode: 7, Use: pb.OpenUse_USE_NONE}, {Inode: 8, Use: pb.OpenUse_USE_WRITE}, {Inode: 9, Use: pb.OpenUse_USE_WRITE},
	}})
	if table.WriteShared(b, 7, true) || !table.HasWritable(a, 7) || !table.IsOpen(7) {
		t.Error("an unused open must lose its hint and nothing else")
	}
	if table.WriteShared(b, 8, false) || table.HasWritable(a, 8) || table.WriteShared(b, 9, true) || table.IsOpen(9) {
		t.Error("a stated use exceeded what the session has opened")
	}
	if table.Remove(a, 0, 0); len(table.users) != 0 {
		t.Errorf("after the end of the session %v are in use", table.users)
	}
}
