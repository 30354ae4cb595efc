package filelock

import (
	"testing"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/internal/succession"
)

func TestRecoverFindsWhatIsStillHeld(t *testing.T) {
	memory := make([]byte, 4096)
	successor := func() *Table {
		table := NewTable()
		table.Keep(succession.NewTable(memory, 48), nil)
		table.Recover()
		return table
	}
	table := successor()
	table.record(6, lock(1, fstypes.LockExclusive, 0, 9), false, nil)
	table.Expire()
	table.record(7, lock(1, fstypes.LockExclusive, 0, 29), false, nil)
	table.record(7, lock(1, fstypes.LockShared, 10, 19), false, nil)
	table.begin(7, lock(1, fstypes.LockNone, 20, 29)) // the master may have given that away
	for range 2 {
		table = successor()
		held := table.Of(7)
		if len(held) != 2 || held[0].End != 9 || fstypes.LockMode(held[1].Mode) != fstypes.LockShared || held[1].End != 19 {
			t.Errorf("held: %v", held)
		}
		if table.HasAny(6) || len(table.Lost(6)) != 1 {
			t.Error("a lock that had expired does not count as lost")
		}
	}
	if table.ForgetLost(); successor().Lost(6) != nil {
		t.Error("the lost lock is still recorded")
	}
}
